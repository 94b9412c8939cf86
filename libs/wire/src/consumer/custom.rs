//! Recognizes custom assignors that exchange user data in a format of their own, as that of Faust does.

use bytes::{Buf, Bytes};

use super::subscription::{partitions, topics};
use super::{ASSIGNORS, RACK_AFFINITY, STREAMS};

/// Whether Towpath does not know the user data of this assignor.
pub fn is_custom(assignor: &str) -> bool {
    !ASSIGNORS.contains(&assignor) && !["", RACK_AFFINITY, STREAMS].contains(&assignor)
}

/// Whether this assignment has user data that only the group's own assignor can write. Its member may fail on
/// any other assignment.
pub fn is_opaque_assignment(assignor: &str, assignment: &Bytes) -> bool {
    is_custom(assignor) && user_data_after(assignment, partitions).is_some()
}

/// The user data of a custom assignor's subscription, unless it is that of a sticky assignor, which custom
/// assignors often extend.
pub fn custom_user_data(assignor: &str, subscription: &Bytes) -> Option<Bytes> {
    let is_sticky = |data: &Bytes| {
        let mut rest = data.clone();
        data.len() == 4 || (partitions(&mut rest).is_some() && matches!(rest.len(), 0 | 4))
    };
    subscription_user_data(subscription).filter(|data| is_custom(assignor) && !is_sticky(data))
}

/// `None` if the user data is empty, or the bytes are not a subscription.
pub fn subscription_user_data(subscription: &Bytes) -> Option<Bytes> {
    user_data_after(subscription, topics)
}

/// Subscriptions and assignments both begin with a version, one array and the user data.
fn user_data_after<T>(message: &Bytes, array: fn(&mut Bytes) -> Option<T>) -> Option<Bytes> {
    let mut bytes = message.clone();
    bytes.try_get_i16().ok()?;
    array(&mut bytes)?;
    let size = usize::try_from(bytes.try_get_i32().ok()?).ok()?;
    (1..=bytes.len()).contains(&size).then(|| bytes.split_to(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A subscription or an assignment without topics.
    fn with(user_data: &[u8]) -> Bytes {
        [&[0; 9][..], &[user_data.len() as u8][..], user_data].concat().into()
    }

    #[test]
    fn only_user_data_in_an_unknown_format_counts() {
        assert!(is_opaque_assignment("faust", &with(b"zlib")));
        assert!(
            !is_opaque_assignment("faust", &with(b"")) && !is_opaque_assignment("sticky", &with(b"zlib"))
        );
        assert!(!is_opaque_assignment("faust", &with(b"zlib").slice(..12)));
        assert_eq!(custom_user_data("faust", &with(b"{}")), Some(Bytes::from_static(b"{}")));
        assert_eq!(custom_user_data("rack-affinity", &with(b"{}")), None);
        assert_eq!(custom_user_data("extends-sticky", &with(&[0, 0, 0, 0, 0, 0, 0, 7])), None);
    }
}
