//! The host names of AWS's services in one region.

use crate::Variables;

/// The domains outside `amazonaws.com`, by the beginning of their regions' names.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

pub struct Endpoints<'a> {
    region: &'a str,
    is_fips: bool,
    is_dual_stack: bool,
}

impl<'a> Endpoints<'a> {
    pub fn new(region: &'a str, variables: &Variables) -> Endpoints<'a> {
        Endpoints {
            region,
            is_fips: variables.is_true("AWS_USE_FIPS_ENDPOINT"),
            is_dual_stack: variables.is_true("AWS_USE_DUALSTACK_ENDPOINT"),
        }
    }

    /// A FIPS endpoint of S3 exists only with the bucket's name in front.
    pub fn needs_bucket_in_host(&self) -> bool {
        self.is_fips
    }

    /// With a `zone` ID, this is the endpoint of that zone's directory buckets.
    pub fn s3(&self, zone: Option<&str>) -> String {
        let fips = if self.is_fips { "-fips" } else { "" };
        let service = zone.map_or_else(|| format!("s3{fips}"), |zone| format!("s3express{fips}-{zone}"));
        let dual_stack = if self.is_dual_stack { ".dualstack" } else { "" };
        format!("{service}{dual_stack}.{}.{}", self.region, self.domain())
    }

    pub(super) fn sts(&self) -> String {
        // The usual endpoints of GovCloud already meet FIPS 140.
        let fips = if self.is_fips && !self.region.starts_with("us-gov-") { "-fips" } else { "" };
        let domain = match self.domain() {
            "amazonaws.com" if self.is_dual_stack => "api.aws",
            "amazonaws.com.cn" if self.is_dual_stack => "api.amazonwebservices.com.cn",
            domain => domain,
        };
        format!("sts{fips}.{}.{domain}", self.region)
    }

    fn domain(&self) -> &'static str {
        let partition = PARTITIONS.iter().find(|(prefix, _)| self.region.starts_with(prefix));
        partition.map_or("amazonaws.com", |(_, domain)| domain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_selects_the_domain_and_the_variables_select_the_variant() {
        let (fips, dual_stack) = ("AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT");
        for (region, variable, s3, sts) in [
            ("eu-west-1", "", "s3.eu-west-1.amazonaws.com", "sts.eu-west-1.amazonaws.com"),
            ("cn-north-1", "", "s3.cn-north-1.amazonaws.com.cn", "sts.cn-north-1.amazonaws.com.cn"),
            ("us-east-2", fips, "s3-fips.us-east-2.amazonaws.com", "sts-fips.us-east-2.amazonaws.com"),
            ("us-gov-west-1", fips, "s3-fips.us-gov-west-1.amazonaws.com", "sts.us-gov-west-1.amazonaws.com"),
            ("eu-west-1", dual_stack, "s3.dualstack.eu-west-1.amazonaws.com", "sts.eu-west-1.api.aws"),
        ] {
            let endpoints = Endpoints::new(region, &Variables::new(&[(variable, "true")]));
            assert_eq!([endpoints.s3(None), endpoints.sts()], [s3, sts]);
        }
        let zonal = Endpoints::new("us-east-1", &Variables::default()).s3(Some("use1-az4"));
        assert_eq!(zonal, "s3express-use1-az4.us-east-1.amazonaws.com");
    }
}
