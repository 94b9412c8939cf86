//! Whether the places that hold a family's records are within the plan's `regions`.

use super::Shortfall;

/// A cluster, a store or the linking service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// As in `cluster legacy`.
    pub name: String,
    pub region: Option<String>,
    /// Whether the place itself reports the region. Otherwise the service configuration declares it.
    pub is_reported: bool,
    /// The key of the service configuration that declares the region.
    pub key: String,
}

/// As in `cluster legacy: eu-west-1 (declared)`.
impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let how = if self.is_reported { "reported by the store" } else { "declared" };
        match &self.region {
            Some(region) => write!(f, "{}: {region} ({how})", self.name),
            None => write!(f, "{}: region unknown", self.name),
        }
    }
}

/// The first place outside `regions`, or else the places whose region is unknown. Without `regions`, every
/// region is allowed.
pub fn region_shortfall(regions: &[String], places: &[Place]) -> Option<Shortfall> {
    let is_allowed =
        |region: &str| regions.is_empty() || regions.iter().any(|one| one.eq_ignore_ascii_case(region));
    for Place { name, region, .. } in places {
        if let Some(region) = region.as_deref().filter(|region| !is_allowed(region)) {
            return Some(Shortfall::fail(
                format!("{name} is in {region}, outside the plan's regions ({})", regions.join(", ")),
                format!(
                    "use a cluster, store and service within these regions, or add {region} to `regions`"
                ),
            ));
        }
    }
    let unknown: Vec<&Place> = places.iter().filter(|place| place.region.is_none()).collect();
    let mut keys: Vec<&str> = unknown.iter().map(|place| place.key.as_str()).collect();
    keys.sort_unstable();
    keys.dedup();
    let first = unknown.first()?;
    Some(Shortfall::unknown(
        format!("the region of {} is unknown", first.name),
        format!("set {} in the service configuration, and restart the service", keys.join(" and ")),
    ))
}
