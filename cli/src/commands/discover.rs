//! `towpath discover`: scans a cluster, or fetches the service's latest scan, and proposes families and
//! plans.

use std::collections::HashSet;
use std::fs::OpenOptions;
use std::io::{ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args};
use indicatif::ProgressBar;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use towpath_api::{DISCOVERY_VERSION, Discovery, exit};
use towpath_env::Env;
use towpath_linker::discovery::{
    ScanHooks, ScanOptions, ScanProgress, UNNAMED_TARGET, discovery, only_other_cluster, query_target, scan,
    scan_client, target_facts,
};
use towpath_linker::link::access::permissions::known_principal;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::discovery::{EstateChange, GroupingOptions, Inventory, TargetFacts, changes, plan_file};
use towpath_plans::model::parse_duration;
use towpath_wire::client::{Client, ClientConfig, ClientProperties};

use crate::failure::{ExitResult, Failure};
use crate::output::{Output, note};
use crate::service::Talk;
use crate::setup::{ExistingTarget, KeptSetup, Setup, SetupWritten, SourceDefaults};
use crate::show;

/// The source's name in plans if no configuration names it.
const UNNAMED_SOURCE: &str = "source";
const CLIENT_ID: &str = "towpath-discover";
/// How long the service may take if it has to scan the cluster first.
const SCAN_MAX: Duration = Duration::from_secs(1_800);

/// Arguments of `towpath discover`.
#[derive(Args)]
#[command(
    group(ArgGroup::new("source_address").args(["bootstrap", "command_config"]).multiple(true)),
    group(ArgGroup::new("source_login").args(["command_config", "config"]).multiple(true))
)]
pub struct Arguments {
    /// The source cluster's name in the service configuration and in plans [default with --bootstrap: source]
    #[arg(value_name = "CLUSTER", required_unless_present_any = ["bootstrap", "command_config"])]
    cluster: Option<String>,
    /// Scan the cluster at this address
    #[arg(long, alias = "bootstrap-server", value_name = "HOST:PORT", conflicts_with = "config")]
    bootstrap: Option<String>,
    /// The client.properties file with which to connect, as for Kafka's tools
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    command_config: Option<PathBuf>,
    /// Scan with this administrator's properties file, because Towpath's user has no ACLs yet
    #[arg(long, value_name = "PROPERTIES", requires = "source_login")]
    source_admin: Option<PathBuf>,
    /// Migrate to the cluster at this address [default: a new bundled broker]
    #[arg(long, value_name = "HOST:PORT", requires = "source_address", conflicts_with = "config")]
    target_bootstrap: Option<String>,
    /// The client.properties file with which to connect to the target
    #[arg(long, value_name = "FILE", requires = "source_address", conflicts_with = "config")]
    target_command_config: Option<PathBuf>,
    /// Scan CLUSTER as this service configuration defines it [default: show the service's latest scan]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The target cluster's name in plans [default: the only other configured cluster, or else target].
    /// HOST:PORT means --target-bootstrap
    #[arg(long, value_name = "CLUSTER")]
    target: Option<String>,
    /// Write the plan of each family to DIR/FAMILY.yaml. With --bootstrap or --command-config, also write the
    /// configuration to DIR/setup, unless --target names a cluster whose address is not given
    #[arg(long, value_name = "DIR")]
    plans: Option<PathBuf>,
    /// Replace plan files that exist; DIR/setup is never replaced
    #[arg(long, requires = "plans")]
    overwrite: bool,
    /// Show what changed since the scan that `discover --json` printed to this file
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    /// Treat this group as shared: it never merges the families of its topics; may be repeated
    #[arg(long, value_name = "GROUP")]
    shared: Vec<String>,
    /// Let this group merge the families of its topics, however many they are; may be repeated
    #[arg(long, value_name = "GROUP")]
    not_shared: Vec<String>,
    /// Never merge families because of this principal's ACLs, such as User:towpath; may be repeated
    #[arg(long, value_name = "PRINCIPAL")]
    shared_principal: Vec<String>,
    /// The shortest time over which write rates are measured
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    sample: u64,
    /// The maximum number of requests per second to one broker
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Fetch no records; schema IDs, connectors and the last commits of groups are then not visible
    #[arg(long)]
    no_records: bool,
    /// Show every family and every finding, however many there are
    #[arg(long)]
    all: bool,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

impl Arguments {
    /// A service configuration may use any text as a name, so there the value stays one.
    fn take_target_address(&mut self) -> Result<(), Failure> {
        let is_address = |text: &mut String| {
            text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
                && self.config.is_none()
        };
        let Some(address) = self.target.take_if(is_address) else { return Ok(()) };
        if self.bootstrap.is_none() && self.command_config.is_none() {
            let message = format!("--target {address} is an address, but the source has none");
            return Err(Failure::usage(
                message,
                "add --bootstrap HOST:PORT, or give --target a cluster's name",
            ));
        }
        if self.target_bootstrap.as_ref().is_some_and(|other| *other != address) {
            return Err(Failure::usage(
                "--target and --target-bootstrap are different addresses",
                "omit --target",
            ));
        }
        self.target_bootstrap = Some(address);
        Ok(())
    }

    fn source_name(&self) -> &str {
        self.cluster.as_deref().unwrap_or(UNNAMED_SOURCE)
    }

    fn target_name(&self) -> &str {
        self.target.as_deref().unwrap_or(UNNAMED_TARGET)
    }
}

/// The result of the command.
#[derive(Serialize)]
pub struct Discovered {
    #[serde(flatten)]
    pub discovery: Discovery,
    /// With `--since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Since>,
    /// With `--plans`, in the proposed order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plans: Option<Vec<PlanWritten>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup: Option<SetupWritten>,
}

/// The differences from an earlier scan.
#[derive(Serialize)]
pub struct Since {
    pub observed_ms: i64,
    pub changes: Vec<EstateChange>,
}

/// The plan file of one family.
#[derive(Serialize)]
pub struct PlanWritten {
    pub family: String,
    pub file: PathBuf,
    /// `false`: the file existed, and was left unchanged.
    pub written: bool,
}

/// Scans, and shows the proposal. A gap in the inventory does not change the exit code.
pub async fn run(mut arguments: Arguments, output: Output) -> ExitResult {
    arguments.take_target_address()?;
    let earlier = arguments.since.as_deref().map(|path| read_scan("--since", path)).transpose()?;
    let properties = arguments.command_config.as_deref();
    let login = direct_login(Side::Source, properties, arguments.bootstrap.as_deref())?;
    let target_properties = arguments.target_command_config.as_deref();
    let target_login = direct_login(Side::Target, target_properties, arguments.target_bootstrap.as_deref())?;
    // A target that has only a name is configured elsewhere.
    let has_setup = target_login.is_some() || arguments.target.is_none();
    let configured = if has_setup { login.as_ref().zip(arguments.plans.as_deref()) } else { None };
    let mut kept = None;
    if let Some((login, folder)) = configured {
        kept = KeptSetup::read(folder)?;
        if let Some(kept) = &kept {
            kept.check(Side::Source, arguments.source_name(), login).await?;
            if let Some(login) = &target_login {
                kept.check(Side::Target, arguments.target_name(), login).await?;
            }
        }
    }
    let Observed { inventory, mut target, own_principal } =
        observe(&arguments, login.as_ref(), target_login.as_ref()).await?;
    let mut grouping = grouping(&arguments, &inventory)?;
    // Towpath's own ACLs span all families.
    grouping.shared_principals.extend(own_principal);
    let admin = arguments.source_admin.as_deref();
    let mut defaults = SourceDefaults::default();
    if let Some((login, _)) = configured
        && target_login.is_none()
    {
        if let Some(kept) = kept.filter(|kept| !kept.has_broker) {
            target = kept.target(&inventory).await;
        } else {
            defaults = SourceDefaults::read(scanning_client(&arguments, login)?, &inventory).await;
            target = Setup {
                inventory: &inventory,
                login,
                properties,
                admin,
                defaults: &defaults,
                existing: None,
            }
            .target();
        }
    }
    let discovery = discovery(inventory, target, &grouping);
    let since = earlier.map(|earlier| compare(&earlier, &discovery)).transpose()?;
    let plans = arguments.plans.as_deref().map(|folder| write_plans(folder, &discovery, arguments.overwrite));
    let plans = plans.transpose()?;
    let mut setup = None;
    // A scan that sees no family usually lacks permissions, and the next scan would keep what this one
    // configures.
    if let Some((login, folder)) = configured
        && !discovery.proposal.families.is_empty()
    {
        let Discovery { inventory, target: facts, .. } = &discovery;
        let existing =
            target_login.as_ref().map(|login| ExistingTarget { facts, login, properties: target_properties });
        setup =
            Some(Setup { inventory, login, properties, admin, defaults: &defaults, existing }.write(folder)?);
    }
    let discovered = Discovered { setup, plans, since, discovery };
    let text = if output.is_json() {
        String::new()
    } else {
        show::discovery::result(&discovered, arguments.all, output.has_colours())
    };
    output.result(&text, &discovered)?;
    Ok(exit::DONE)
}

struct Observed {
    inventory: Inventory,
    target: TargetFacts,
    /// Towpath's principal on the source, if an administrator has scanned in its place.
    own_principal: Option<String>,
}

async fn observe(
    arguments: &Arguments,
    login: Option<&ClientConfig>,
    target_login: Option<&ClientConfig>,
) -> Result<Observed, Failure> {
    let (env, name) = (Env::real(), arguments.source_name());
    let default_target = (login.is_some() && arguments.plans.is_some()).then_some(UNNAMED_TARGET);
    if arguments.target.as_deref().or(default_target) == Some(name) {
        return Err(Failure::usage(
            format!("the source and the target are both {name}"),
            "give --target another name",
        ));
    }
    let unqueried = |name: &str| TargetFacts { name: name.to_owned(), ..TargetFacts::default() };
    if let Some(file) = &arguments.config {
        let config = ServiceConfig::read(file)?;
        let names = config.clusters.keys().cloned().collect::<Vec<_>>().join(", ");
        let mut named = [name].into_iter().chain(arguments.target.as_deref());
        if let Some(unknown) = named.find(|name| !config.clusters.contains_key(*name)) {
            let message = format!("{} has no cluster {unknown}", file.display());
            return Err(Failure::caller(message, format!("use one of: {names}")));
        }
        let target = arguments.target.as_deref().or(only_other_cluster(&config, name));
        if target.is_none() && arguments.plans.is_some() && config.clusters.len() > 1 {
            let message = "the plans need a target, and several clusters could be the target";
            return Err(Failure::usage(message, format!("give --target with one of: {names}")));
        }
        let (inventory, own_principal) =
            scan_source(name, &scan_client(&config, name)?, &env, arguments).await?;
        let target = target_facts(&config, target.unwrap_or(UNNAMED_TARGET), &inventory, &env).await;
        return Ok(Observed { inventory, target, own_principal });
    }
    if let Some(login) = login {
        // A scan may take minutes, so a wrong address or login of the target is reported first.
        let mut target_client = None;
        if let Some(login) = target_login {
            let connected = Client::connect(login.clone(), env.clone()).await;
            target_client = Some(connected.map_err(LinkerError::cluster(Side::Target, "connect"))?);
        }
        let (inventory, own_principal) = scan_source(name, login, &env, arguments).await?;
        let mut target = unqueried(arguments.target_name());
        if let Some(client) = target_client {
            if client.cluster_id() == inventory.cluster_id {
                let message =
                    format!("the source and the target are the same cluster ({})", inventory.cluster_id);
                return Err(Failure::caller(
                    message,
                    "give --target-bootstrap the address of the other cluster",
                ));
            }
            target = query_target(&client, &target.name, &inventory).await;
            client.close();
        }
        return Ok(Observed { inventory, target, own_principal });
    }
    let (path, query) = (["v1", "clusters", name, "discovery"], [("scan", "true".to_owned())]);
    let latest: Discovery = arguments.talk.api()?.get_within(SCAN_MAX, &path, &query).await?;
    let other_target = arguments.target.as_deref().filter(|target| *target != latest.target.name);
    let target = other_target.map_or(latest.target, unqueried);
    Ok(Observed { inventory: latest.inventory, target, own_principal: None })
}

/// Also returns [`Observed::own_principal`].
async fn scan_source(
    name: &str,
    login: &ClientConfig,
    env: &Env,
    arguments: &Arguments,
) -> Result<(Inventory, Option<String>), Failure> {
    let scanning = scanning_client(arguments, login)?;
    let mut own_principal = None;
    if arguments.source_admin.is_some() {
        // The daemons will use this login, so a wrong one is reported now.
        let connected = Client::connect(login.clone(), env.clone()).await;
        connected.map_err(LinkerError::cluster(Side::Source, "log in as Towpath's user"))?.close();
        own_principal = known_principal(login);
    }
    let mut inventory = scan_with_progress(name, scanning, env, arguments).await?;
    // An administrator may have scanned in Towpath's place.
    inventory.towpath = Some(towpath_linker::discovery::identity(login));
    Ok((inventory, own_principal))
}

fn scanning_client(arguments: &Arguments, login: &ClientConfig) -> Result<ClientConfig, Failure> {
    let Some(admin) = &arguments.source_admin else { return Ok(login.clone()) };
    let security = read_properties(Side::Source, "--source-admin", admin)?.security;
    Ok(ClientConfig::new(&login.bootstrap.join(","), security).with_client_id(CLIENT_ID))
}

/// The connection that the options for one side describe; `None` if there are no such options.
fn direct_login(
    side: Side,
    file: Option<&Path>,
    bootstrap: Option<&str>,
) -> Result<Option<ClientConfig>, Failure> {
    let (file_option, address_option) = match side {
        Side::Source => ("--command-config", "--bootstrap"),
        Side::Target => ("--target-command-config", "--target-bootstrap"),
    };
    let properties = match (file, bootstrap) {
        (Some(file), _) => read_properties(side, file_option, file)?,
        (None, Some(_)) => ClientProperties::default(),
        (None, None) => return Ok(None),
    };
    let bootstrap = bootstrap.or(properties.bootstrap.as_deref()).ok_or_else(|| {
        let message = format!("the file of {file_option} has no bootstrap.servers");
        Failure::usage(message, format!("give {address_option} HOST:PORT"))
    })?;
    let login = ClientConfig::new(&ClientProperties::addresses(bootstrap), properties.security);
    Ok(Some(login.with_client_id(CLIENT_ID)))
}

fn read_properties(side: Side, option: &str, file: &Path) -> Result<ClientProperties, Failure> {
    let properties = ClientProperties::read(file).map_err(|error| Failure {
        kind: "caller".into(),
        ..LinkerError::cluster(side, option)(error).into()
    })?;
    for warning in properties.warnings.iter().cloned().chain(properties.security.hostname_warning()) {
        tracing::warn!("{warning}");
    }
    Ok(properties)
}

/// Draws a bar on a terminal, and otherwise prints a line for each step that takes long.
async fn scan_with_progress(
    name: &str,
    client: ClientConfig,
    env: &Env,
    arguments: &Arguments,
) -> Result<Inventory, Failure> {
    const LINE_EVERY: Duration = Duration::from_secs(10);
    let bar = ProgressBar::new(0).with_style(crate::follow::style());
    let (is_terminal, line_at) = (std::io::stderr().is_terminal(), Mutex::new(env.elapsed()));
    let on_progress = |ScanProgress { step, done, total }| {
        if bar.message() != step {
            bar.reset();
            bar.set_message(step);
        }
        bar.set_length(total);
        bar.set_position(done);
        let mut line_at = line_at.lock();
        if !is_terminal && env.elapsed() >= *line_at + LINE_EVERY {
            *line_at = env.elapsed();
            note(&format!("{step}: {} of {}", show::count(done), show::count(total)));
        }
    };
    let options = ScanOptions {
        sample: Duration::from_millis(arguments.sample),
        requests_per_s_max: arguments.rate,
        reads_records: !arguments.no_records,
    };
    let scanned =
        scan(name, client, env, options, ScanHooks { on_progress: &on_progress, ..ScanHooks::default() })
            .await;
    bar.finish_and_clear();
    Ok(scanned?)
}

fn grouping(arguments: &Arguments, inventory: &Inventory) -> Result<GroupingOptions, Failure> {
    let mut named = arguments.shared.iter().chain(&arguments.not_shared);
    if let Some(unknown) = named.find(|group| inventory.group(group).is_none()) {
        let message = format!("{} lists no group {unknown}", inventory.cluster);
        return Err(Failure::caller(message, "correct the name after --shared or --not-shared"));
    }
    if let Some(both) = arguments.shared.iter().find(|group| arguments.not_shared.contains(group)) {
        return Err(Failure::usage(
            format!("{both} is given to --shared and to --not-shared"),
            "remove one of the two",
        ));
    }
    if let Some(known) = &inventory.principals
        && let Some(unknown) =
            arguments.shared_principal.iter().find(|name| known.iter().all(|one| one.name != **name))
    {
        let message = format!("no ACL of {} allows {unknown} anything", inventory.cluster);
        return Err(Failure::caller(
            message,
            "write the name after --shared-principal as ACLs do, such as User:towpath",
        ));
    }
    let shared_principals = arguments.shared_principal.iter().cloned().collect();
    let (shared, not_shared) = (arguments.shared.iter().cloned(), arguments.not_shared.iter().cloned());
    Ok(GroupingOptions { shared: shared.collect(), not_shared: not_shared.collect(), shared_principals })
}

pub(super) fn read_scan(flag: &str, path: &Path) -> Result<Discovery, Failure> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u32,
    }
    let invalid = |why: &dyn std::fmt::Display| {
        let fix = "specify a file with the output of `towpath discover --json`";
        Failure::caller(format!("{flag} {}: {why}", path.display()), fix)
    };
    let bytes = std::fs::read(path).map_err(|error| invalid(&error))?;
    // Windows PowerShell's `>` writes UTF-16, and other tools add a byte-order mark to UTF-8.
    let bytes = match bytes.strip_prefix(b"\xff\xfe") {
        Some(wide) => {
            let units: Vec<u16> = wide.as_chunks().0.iter().copied().map(u16::from_le_bytes).collect();
            String::from_utf16(&units).map_err(|error| invalid(&error))?.into_bytes()
        }
        None => bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes).to_vec(),
    };
    let Versioned { version } = serde_json::from_slice(&bytes).map_err(|error| invalid(&error))?;
    if version != DISCOVERY_VERSION {
        return Err(invalid(&format!(
            "it has version {version}, and this release reads version {DISCOVERY_VERSION}"
        )));
    }
    serde_json::from_slice(&bytes).map_err(|error| invalid(&error))
}

fn compare(earlier: &Discovery, later: &Discovery) -> Result<Since, Failure> {
    let (then, now) = (&earlier.inventory, &later.inventory);
    if then.cluster_id != now.cluster_id {
        let message = format!(
            "the file of --since is a scan of cluster {:?}, not of {:?}",
            then.cluster_id, now.cluster_id
        );
        return Err(Failure::caller(message, "specify an earlier scan of the same cluster"));
    }
    Ok(Since {
        observed_ms: then.observed_ms,
        changes: changes((then, &earlier.proposal), (now, &later.proposal)),
    })
}

/// An existing file may have been edited, so only `overwrite` replaces it.
fn write_plans(folder: &Path, discovery: &Discovery, overwrite: bool) -> Result<Vec<PlanWritten>, Failure> {
    let failed = |path: &Path, error: std::io::Error| {
        Failure::caller(
            format!("{}: {error}", path.display()),
            "give --plans a directory that you may write to",
        )
    };
    std::fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
    let mut plans = Vec::new();
    for family in &discovery.proposal.families {
        let file = folder.join(format!("{}.yaml", family.name));
        let yaml = plan_file(&discovery.inventory, &discovery.target, family);
        let opened =
            OpenOptions::new().write(true).create(true).truncate(true).create_new(!overwrite).open(&file);
        let written = match opened.and_then(|mut opened| opened.write_all(yaml.as_bytes())) {
            Ok(()) => true,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
            Err(error) => return Err(failed(&file, error)),
        };
        plans.push(PlanWritten { family: family.name.clone(), file, written });
    }
    let files: HashSet<&PathBuf> = plans.iter().map(|plan| &plan.file).collect();
    // A family's name follows from its topics, so an earlier scan may have used other names.
    for entry in std::fs::read_dir(folder).map_err(|error| failed(folder, error))?.flatten() {
        let file = entry.path();
        if file.extension().is_some_and(|extension| extension == "yaml") && !files.contains(&file) {
            note(&format!(
                "{} belongs to no family of this scan; if it is a plan, it may overlap the new plans",
                file.display()
            ));
        }
    }
    Ok(plans)
}
