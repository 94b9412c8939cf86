//! Reports what a command is waiting for: a cluster that does not respond, or the linking service itself. The
//! command keeps retrying meanwhile.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use towpath_api::ClusterAnswer;
use towpath_env::Env;
use towpath_plans::model::format_rounded;

use crate::service::Api;

/// What is done sooner needs no word. With the time that the service takes to ask a cluster, a person reads
/// within 2 s of one that does not answer.
const FIRST_LOOK: Duration = Duration::from_millis(500);
/// Between two checks.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How often it is said again that a cluster does not answer.
const SAY_EVERY: Duration = Duration::from_secs(10);

/// Does `work`. Meanwhile calls `say` for each of the clusters that it is `about` (see [`Api::clusters`])
/// that does not respond, and again when it does.
pub async fn saying<T>(
    api: &Api,
    about: &[(&str, String)],
    say: impl Fn(&str),
    work: impl Future<Output = T>,
) -> T {
    tokio::select! {
        biased;
        done = work => done,
        never = poll_progress(api, about, say) => match never {},
    }
}

async fn poll_progress(api: &Api, about: &[(&str, String)], say: impl Fn(&str)) -> Infallible {
    let env = Env::real();
    let mut silent = Silent::default();
    env.sleep(FIRST_LOOK).await;
    loop {
        let answers = api.clusters(about).await;
        silent.news(&answers, env.elapsed()).iter().for_each(|line| say(line));
        env.sleep(LOOK_EVERY).await;
    }
}

/// Clusters that do not respond: since when, and when that was reported last.
#[derive(Default)]
struct Silent(BTreeMap<String, (Duration, Duration)>);

impl Silent {
    /// The lines to print after a check.
    fn news(&mut self, answers: &[ClusterAnswer], now: Duration) -> Vec<String> {
        let mut lines = Vec::new();
        for ClusterAnswer { name, answers, problem } in answers {
            match (self.0.get_mut(name), answers) {
                (None, true) => {}
                (None, false) => {
                    self.0.insert(name.clone(), (now, now));
                    lines.push(format!("{name} does not respond ({problem}); retrying"));
                }
                (Some((since, said)), false) if now.saturating_sub(*said) >= SAY_EVERY => {
                    *said = now;
                    let for_ms = now.saturating_sub(*since).as_millis();
                    let long = format_rounded(u64::try_from(for_ms).unwrap_or(u64::MAX));
                    lines.push(format!("{name} has not responded for {long} ({problem}); retrying"));
                }
                (Some(_), false) => {}
                (Some(_), true) => {
                    self.0.remove(name);
                    lines.push(format!("{name} is reachable again"));
                }
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unresponsive_cluster_is_reported_at_once_then_at_intervals_and_so_is_its_return() {
        let seen = |answers: bool| ClusterAnswer {
            name: "legacy".into(),
            answers,
            problem: if answers { String::new() } else { "127.0.0.1:1: refused".into() },
        };
        let mut silent = Silent::default();
        let mut said = Vec::new();
        for (at_s, answers) in [(0, true), (1, false), (3, false), (11, false), (13, true), (15, true)] {
            said.extend(silent.news(&[seen(answers)], Duration::from_secs(at_s)));
        }
        assert_eq!(
            said,
            [
                "legacy does not respond (127.0.0.1:1: refused); retrying",
                "legacy has not responded for 10.0 s (127.0.0.1:1: refused); retrying",
                "legacy is reachable again",
            ]
        );
    }
}
