//! The commands that the console offers: their form fields, their CLI text, their API request, and the risks
//! that they accept.

use std::time::Duration;

use towpath_api::{
    CommandBody, ConnectorsBody, CostBody, DrillBody, DrillKind, LinkBody, MigrateBody, OperationView,
    PlanText, Problem, RequestOptions, WHEN_READY_DEFAULT_MS, exit,
};
use towpath_linker::http::Gateway;
use towpath_linker::http::guard::{Caller, Right};
use towpath_plans::alarms::{FixAction, FixCommand};
use towpath_plans::gates::{Acceptance, GatedCommand, Risk, shell_option, shell_word};
use towpath_plans::migration::{Until, Window};

use crate::paths::segment;
use crate::visit::Fields;

/// A command of the CLI, with the option that selects what it applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Link,
    Migrate,
    PauseMigration,
    ResumeMigration,
    Cutover,
    Rollback,
    CutoverProducers,
    RollbackProducers,
    CutoverConnectors,
    RollbackConnectors,
    TargetLost,
    Pause,
    Resume,
    Cancel,
    Complete,
    CopyStrays,
    Diff,
    DiffAnew,
    Scorecard,
    Replay,
    Burst,
    Cost,
}

struct Spec {
    verb: Verb,
    /// The CLI's words before and after the family.
    words: (&'static str, &'static str),
    /// Below `/v1/families/FAMILY`.
    route: &'static str,
    /// What the confirming button says.
    label: &'static str,
}

#[rustfmt::skip]
const SPECS: [Spec; 22] = [
    Spec { verb: Verb::Link, words: ("link", ""), route: "", label: "Link" },
    Spec { verb: Verb::Migrate, words: ("migrate", ""), route: "migrate", label: "Migrate" },
    Spec { verb: Verb::PauseMigration, words: ("migrate", " --pause"), route: "migrate", label: "Pause the migration" },
    Spec { verb: Verb::ResumeMigration, words: ("migrate", " --resume"), route: "migrate", label: "Resume the migration" },
    Spec { verb: Verb::Cutover, words: ("cutover", ""), route: "cutover", label: "Cut over" },
    Spec { verb: Verb::Rollback, words: ("rollback", ""), route: "rollback", label: "Roll back" },
    Spec { verb: Verb::CutoverProducers, words: ("cutover", " --producers"), route: "cutover", label: "Cut over the producers" },
    Spec { verb: Verb::RollbackProducers, words: ("rollback", " --producers"), route: "rollback", label: "Roll back the producers" },
    Spec { verb: Verb::CutoverConnectors, words: ("connectors cutover", ""), route: "connectors/cutover", label: "Cut over the connectors" },
    Spec { verb: Verb::RollbackConnectors, words: ("connectors rollback", ""), route: "connectors/rollback", label: "Roll back the connectors" },
    Spec { verb: Verb::TargetLost, words: ("rollback", " --target-lost"), route: "rollback", label: "Roll back without the target" },
    Spec { verb: Verb::Pause, words: ("pause", ""), route: "pause", label: "Pause the mirror" },
    Spec { verb: Verb::Resume, words: ("resume", ""), route: "resume", label: "Resume the mirror" },
    Spec { verb: Verb::Cancel, words: ("cancel", ""), route: "cancel", label: "Cancel the link" },
    Spec { verb: Verb::Complete, words: ("complete", ""), route: "complete", label: "Complete" },
    Spec { verb: Verb::CopyStrays, words: ("strays copy", ""), route: "strays/copy", label: "Copy the direct writes" },
    Spec { verb: Verb::Diff, words: ("diff", ""), route: "diff", label: "Compare" },
    Spec { verb: Verb::DiffAnew, words: ("diff", " --anew"), route: "diff", label: "Compare from scratch" },
    Spec { verb: Verb::Scorecard, words: ("scorecard", ""), route: "scorecard", label: "Measure" },
    Spec { verb: Verb::Replay, words: ("drill replay", ""), route: "drills", label: "Run the replay drill" },
    Spec { verb: Verb::Burst, words: ("drill burst", ""), route: "drills", label: "Run the burst drill" },
    Spec { verb: Verb::Cost, words: ("cost", ""), route: "cost", label: "Record the cost estimate" },
];

impl Verb {
    fn spec(self) -> &'static Spec {
        &SPECS[self as usize]
    }

    fn key(self) -> String {
        let (before, after) = self.spec().words;
        format!("{before}{after}")
    }

    pub fn label(self) -> &'static str {
        self.spec().label
    }

    /// The others change nothing on a cluster.
    pub fn has_dry_run(self) -> bool {
        !matches!(self, Verb::Diff | Verb::DiffAnew | Verb::Scorecard | Verb::PauseMigration)
    }

    /// Decides only whether a button is enabled. The API checks the role itself.
    pub fn right(self) -> Right {
        match self {
            Verb::Complete => Right::Approve,
            Verb::Scorecard => Right::Read,
            _ => Right::Operate,
        }
    }

    fn takes_group(self) -> bool {
        matches!(self, Verb::Cutover | Verb::Rollback | Verb::TargetLost | Verb::Complete)
    }
}

const MOVES: &[Verb] = &[Verb::Cutover, Verb::Rollback, Verb::CutoverProducers, Verb::RollbackProducers];

/// An option that overrides a check.
#[derive(Clone, PartialEq, Eq)]
pub enum Accepted {
    Risk(Acceptance),
    DenyDirect,
}

impl Accepted {
    pub fn text(&self) -> String {
        match self {
            Accepted::Risk(acceptance) => acceptance.option(),
            Accepted::DenyDirect => "--deny-direct".to_owned(),
        }
    }

    pub fn consequence(&self) -> String {
        match self {
            Accepted::Risk(acceptance) => format!("I accept that {}.", acceptance.consequence()),
            Accepted::DenyDirect => {
                "ACLs deny Write on the source, so clients that still write there directly fail.".to_owned()
            }
        }
    }
}

#[derive(Clone)]
pub struct Command {
    pub verb: Verb,
    /// Empty for a plan that has not been read yet.
    pub family: String,
    pub group: Option<String>,
    pub partitions: Option<u32>,
    /// Arms the move for the default time.
    pub when_ready: bool,
    pub until: Option<Until>,
    pub window: Option<Window>,
    /// The YAML of `link`, or of a family that `migrate` must link first.
    pub plan: String,
    /// The plans that a dry run of `migrate` treats as linked.
    pub beside: Vec<PlanText>,
    pub accepted: Vec<Accepted>,
}

const FAMILY_START_MAX: Duration = Duration::from_secs(30);
const FAMILY_START_POLL: Duration = Duration::from_millis(500);
/// The name of a submitted plan in messages.
const PLAN_FILE: &str = "plan.yaml";

impl Command {
    pub fn new(verb: Verb, family: &str) -> Command {
        Command {
            verb,
            family: family.to_owned(),
            group: None,
            partitions: None,
            when_ready: false,
            until: None,
            window: None,
            plan: String::new(),
            beside: Vec::new(),
            accepted: Vec::new(),
        }
    }

    /// The command of an alarm's fix; `None` if only the CLI has it. The fix's risks are omitted, because a user
    /// accepts each of them after the dry run, with a reason.
    pub fn of_fix(fix: &FixCommand) -> Option<Command> {
        let verb = match fix.action {
            FixAction::Cutover => Verb::Cutover,
            FixAction::CutoverProducers => Verb::CutoverProducers,
            FixAction::Rollback => Verb::Rollback,
            FixAction::RollbackProducers => Verb::RollbackProducers,
            FixAction::RollbackTargetLost => Verb::TargetLost,
            FixAction::Resume => Verb::Resume,
            FixAction::ResumeMigration => Verb::ResumeMigration,
            FixAction::Cancel => Verb::Cancel,
            FixAction::Complete => Verb::Complete,
            FixAction::CopyDirectWrites => Verb::CopyStrays,
            FixAction::Diff => Verb::Diff,
            FixAction::ReleaseFence
            | FixAction::TableResume
            | FixAction::TableDiff
            | FixAction::TableErase => {
                return None;
            }
        };
        Some(Command {
            group: fix.group.clone(),
            when_ready: fix.when_ready,
            ..Command::new(verb, &fix.name)
        })
    }

    pub fn of_group(self, group: &str) -> Command {
        Command { group: Some(group.to_owned()), ..self }
    }

    pub fn armed(self) -> Command {
        Command { when_ready: true, ..self }
    }

    /// The risks that this command can accept.
    pub fn risks(&self) -> Vec<Risk> {
        let command = match self.verb {
            Verb::Link => GatedCommand::Link,
            Verb::Migrate if !self.plan.is_empty() => GatedCommand::Link,
            Verb::Cutover => GatedCommand::Cutover,
            Verb::Rollback => GatedCommand::Rollback,
            Verb::CutoverProducers => GatedCommand::CutoverProducers,
            Verb::RollbackProducers => GatedCommand::RollbackProducers,
            Verb::CutoverConnectors | Verb::RollbackConnectors => GatedCommand::Connectors,
            Verb::Complete if self.group.is_some() => GatedCommand::CompleteGroup,
            Verb::Complete => GatedCommand::Complete,
            Verb::Resume => GatedCommand::Resume,
            Verb::Cancel => GatedCommand::Cancel,
            _ => return Vec::new(),
        };
        command
            .risks()
            .map(|spec| spec.risk)
            .filter(|risk| !self.when_ready || *risk != Risk::Memberless)
            .collect()
    }

    /// The inverse of [`Command::fields`]. A form cannot name a risk: accepting one is a step of its own.
    pub fn parse(form: &Fields) -> Result<Command, &'static str> {
        let verb = SPECS.iter().map(|spec| spec.verb).find(|verb| verb.key() == form.get("command"));
        let verb = verb.ok_or("The form names no known command.")?;
        let group = form.has("group").then(|| form.get("group").to_owned());
        let partitions = form.has("partitions").then(|| form.get("partitions").trim().parse());
        let partitions =
            partitions.transpose().map_err(|_| "The number of partitions is not a whole number.")?;
        if (group.is_some() && !verb.takes_group()) || (partitions.is_some() && verb != Verb::Cutover) {
            return Err("The command cannot be limited to a group or to partitions.");
        }
        let when_ready = form.has("when_ready");
        if when_ready && !MOVES.contains(&verb) {
            return Err("Only a cutover or a rollback can be armed.");
        }
        let until = form.has("until").then(|| form.get("until").parse::<Until>());
        let until = until.transpose().map_err(|_| "The form names no known stage.")?;
        let window = form.has("window").then(|| form.get("window").trim().parse::<Window>());
        let window = window
            .transpose()
            .map_err(|_| "The window must be two different times of day in UTC, such as 22:00-04:00.")?;
        if (until.is_some() || window.is_some()) && verb != Verb::Migrate {
            return Err("Only a migration can be limited to a stage or to a window.");
        }
        // Browsers submit the lines of a text area with CRLF.
        let plan = form.get("plan").replace("\r\n", "\n");
        Ok(Command {
            group,
            partitions,
            when_ready,
            until,
            window,
            plan,
            ..Command::new(verb, form.get("family"))
        })
    }

    pub fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![("command", self.verb.key()), ("family", self.family.clone())];
        fields.extend(self.group.clone().map(|group| ("group", group)));
        fields.extend(self.partitions.map(|count| ("partitions", count.to_string())));
        fields.extend(self.when_ready.then(|| ("when_ready", "yes".to_owned())));
        fields.extend(self.until.map(|until| ("until", until.as_str().to_owned())));
        fields.extend(self.window.map(|window| ("window", window.to_string())));
        fields.extend((!self.plan.is_empty()).then(|| ("plan", self.plan.clone())));
        fields
    }

    /// The same command for a shell.
    pub fn text(&self, is_dry_run: bool) -> String {
        // `--resume` has no dry run of its own. The dry run of `migrate` lists the remaining steps.
        let verb = if is_dry_run && self.verb == Verb::ResumeMigration { Verb::Migrate } else { self.verb };
        let (before, after) = verb.spec().words;
        let subject = if self.verb == Verb::Link || !self.plan.is_empty() {
            PLAN_FILE.to_owned()
        } else {
            shell_word(&self.family)
        };
        let mut parts = vec![format!("towpath {before} {subject}{after}")];
        parts.extend(self.group.as_ref().map(|group| shell_option("--group", group)));
        parts.extend(self.partitions.map(|count| format!("--partitions {count}")));
        parts.extend(self.when_ready.then(|| "--when-ready".to_owned()));
        parts.extend(self.until.map(|until| format!("--until {}", until.as_str())));
        parts.extend(self.window.map(|window| format!("--window {window}")));
        parts.extend(self.accepted.iter().map(Accepted::text));
        parts
            .extend((self.verb == Verb::TargetLost && !is_dry_run).then(|| "--target-is-stopped".to_owned()));
        parts.extend(is_dry_run.then(|| "--dry-run".to_owned()));
        parts.join(" ")
    }

    /// What the confirming button says.
    pub fn label(&self) -> String {
        format!("{}{}", self.verb.label(), if self.when_ready { " when ready" } else { "" })
    }

    pub fn route(&self) -> String {
        format!("/v1/families/{}/{}", segment(&self.family), self.verb.spec().route)
    }

    /// Begins the operation. A real [`Verb::TargetLost`] states that the target is stopped, so the user must
    /// have confirmed that.
    pub async fn send(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        request: RequestOptions,
    ) -> Result<OperationView, Problem> {
        let body = CommandBody {
            request,
            accept: self.acceptances(),
            deny_direct: self.accepted.contains(&Accepted::DenyDirect),
            group: self.group.clone(),
            partitions: self.partitions,
            when_ready_ms: self.when_ready.then_some(WHEN_READY_DEFAULT_MS),
            producers: matches!(self.verb, Verb::CutoverProducers | Verb::RollbackProducers),
            target_lost: self.verb == Verb::TargetLost,
            target_is_stopped: self.verb == Verb::TargetLost,
            anew: self.verb == Verb::DiffAnew,
            whole_family: self.verb == Verb::Complete && self.group.is_none(),
            ..CommandBody::default()
        };
        let (route, request) = (self.route(), body.request.clone());
        match self.verb {
            Verb::Link => self.begin_link(gateway, caller, request).await,
            Verb::CutoverConnectors | Verb::RollbackConnectors => {
                let body =
                    ConnectorsBody { request, connector: None, accept: body.accept, accept_schemas: false };
                gateway.post(caller, &route, &body).await
            }
            Verb::Migrate => {
                let mut plans = Vec::new();
                if !request.dry_run {
                    self.link_plan(gateway, caller, request.clone()).await?;
                } else if !self.plan.is_empty() {
                    plans.clone_from(&self.beside);
                    plans.push(PlanText { file: PLAN_FILE.into(), yaml: self.plan.clone() });
                }
                let accept = if request.dry_run { body.accept } else { Vec::new() };
                let body = MigrateBody {
                    request,
                    until: self.until,
                    window: self.window,
                    paused: None,
                    plans,
                    accept,
                };
                gateway.post(caller, &route, &body).await
            }
            Verb::PauseMigration | Verb::ResumeMigration => {
                let paused = Some(self.verb == Verb::PauseMigration);
                gateway.post(caller, &route, &MigrateBody { request, paused, ..MigrateBody::default() }).await
            }
            Verb::Replay => gateway.post(caller, &route, &DrillBody::new(DrillKind::Replay, request)).await,
            Verb::Burst => gateway.post(caller, &route, &DrillBody::new(DrillKind::Burst, request)).await,
            Verb::Cost => gateway.post(caller, &route, &CostBody { request, ..CostBody::default() }).await,
            _ => gateway.post(caller, &route, &body).await,
        }
    }

    fn acceptances(&self) -> Vec<Acceptance> {
        let risks = self.accepted.iter().filter_map(|accepted| match accepted {
            Accepted::Risk(acceptance) => Some(acceptance.clone()),
            Accepted::DenyDirect => None,
        });
        risks.collect()
    }

    /// Links the command's plan, if it has one, and waits for the family to start.
    pub async fn link_plan(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        request: RequestOptions,
    ) -> Result<(), Problem> {
        if self.plan.is_empty() {
            return Ok(());
        }
        let mut view = self.begin_link(gateway, caller, request).await?;
        if let Some(operation) = gateway.service.operations().get(&view.id) {
            view = operation.ended().await;
        }
        if matches!(view.exit_code, Some(exit::DONE | exit::RUNNING)) {
            let env = gateway.service.env();
            let until = env.elapsed() + FAMILY_START_MAX;
            while gateway.service.family(&view.family).is_err() && env.elapsed() < until {
                env.sleep(FAMILY_START_POLL).await;
            }
            return Ok(());
        }
        let message = view.problem.unwrap_or_else(|| "the link has not started".to_owned());
        Err(view.error.unwrap_or(Problem { kind: "operation".into(), message, fix: None }))
    }

    async fn begin_link(
        &self,
        gateway: &Gateway,
        caller: &Caller,
        request: RequestOptions,
    ) -> Result<OperationView, Problem> {
        let body = LinkBody {
            file: PLAN_FILE.into(),
            yaml: self.plan.clone(),
            request,
            beside: Vec::new(),
            accept: self.acceptances(),
        };
        gateway.post(caller, "/v1/links", &body).await
    }
}

pub fn options(reason: &str, dry_run: bool) -> RequestOptions {
    RequestOptions {
        actor: "console".into(),
        reason: reason.trim().to_owned(),
        dry_run,
        ..RequestOptions::default()
    }
}

/// Every command with every risk that it can accept, for the test that the CLI understands them.
pub fn example_commands() -> Vec<String> {
    let mut texts = Vec::new();
    for verb in SPECS.iter().map(|spec| spec.verb) {
        let whole = Command::new(verb, "views");
        for command in
            [Some(whole.clone()), verb.takes_group().then(|| whole.of_group("-ranker"))].into_iter().flatten()
        {
            texts.extend([command.text(verb.has_dry_run()), command.text(false)]);
            texts.extend(MOVES.contains(&verb).then(|| command.clone().armed().text(false)));
            for risk in command.risks() {
                let value = risk.spec().value.map(|_| "views-0".to_owned());
                let accepted = vec![Accepted::Risk(Acceptance { risk, value })];
                texts.push(Command { accepted, ..command.clone() }.text(false));
            }
        }
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_survives_its_form() {
        for (index, spec) in SPECS.iter().enumerate() {
            assert_eq!(spec.verb as usize, index);
            let mut form = Fields::default();
            Command::new(spec.verb, "views")
                .fields()
                .into_iter()
                .for_each(|(name, value)| form.set(name, value));
            assert_eq!(Command::parse(&form).unwrap().verb, spec.verb);
        }
    }

    #[test]
    fn the_button_of_a_fix_has_its_command_without_its_risks() {
        let armed = FixCommand { when_ready: true, ..FixAction::Rollback.of("views").for_group("ranker") };
        let others = [FixAction::CutoverProducers, FixAction::ResumeMigration, FixAction::CopyDirectWrites];
        for fix in others.map(|action| action.of("views")).into_iter().chain([armed]) {
            assert_eq!(Command::of_fix(&fix).unwrap().text(false), fix.to_string());
        }
        let lossy = FixAction::Resume.of("views").accepting(Risk::Loss.of("views-0"));
        assert_eq!(Command::of_fix(&lossy).unwrap().text(false), "towpath resume views");
        assert!(Command::of_fix(&FixAction::TableResume.of("shop.views")).is_none());
    }

    #[test]
    fn a_group_name_stays_one_argument() {
        let text = |group| Command::new(Verb::Cutover, "views").of_group(group).text(false);
        assert_eq!(text("it's $(here); too"), r"towpath cutover views --group 'it'\''s $(here); too'");
        assert_eq!(text("--producers"), "towpath cutover views --group=--producers");
    }
}
