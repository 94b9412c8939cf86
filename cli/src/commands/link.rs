//! `towpath link FILE…`: activates plans.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use towpath_api::{LinkBody, PlanText, RequestOptions, ServiceStatus, exit};
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::text::named;
use towpath_plans::OperationKind;
use towpath_plans::gates::{Acceptance, GatedCommand};
use towpath_plans::model::{
    GroupPlan, Plan, PlanError, PlanFile, PlanSet, TopicSelector, decode, link_order,
};

use super::accept::AcceptParser;
use super::families::Parts;
use crate::failure::{ExitResult, Failure};
use crate::follow::{self, FamilyCount};
use crate::output::{Output, note};
use crate::received::ReceivedOperation;
use crate::service::{Api, Asked, Talk};

/// Arguments of `towpath link`.
#[derive(Args)]
pub struct Arguments {
    /// One or more plan files
    #[arg(value_name = "FILE", required_unless_present = "all")]
    files: Vec<PathBuf>,
    /// Link all plans in the current directory (*.yaml, *.yml)
    #[arg(long, conflicts_with = "files")]
    all: bool,
    /// Link although this check fails, and record that in the evidence
    #[arg(long, value_name = "GATE", value_parser = AcceptParser(&[GatedCommand::Link]))]
    accept: Vec<Acceptance>,
    #[command(flatten)]
    asked: Asked,
    /// Where the service is.
    #[command(flatten)]
    pub talk: Talk,
}

/// Sends the plans, those that others depend on first, and follows each until it is mirrored, or refused.
pub async fn run(arguments: Arguments, output: Output) -> ExitResult {
    let texts = if arguments.all {
        plans_in(Path::new("."))?
    } else {
        arguments.files.iter().map(|file| text_of(file)).collect::<Result<_, _>>()?
    };
    let api = arguments.talk.api()?;
    let request = arguments.asked.request();
    let body = |PlanText { file, yaml }, beside| LinkBody {
        file,
        yaml,
        request: request.clone(),
        beside,
        accept: arguments.accept.clone(),
    };
    if let ([plan], false) = (texts.as_slice(), arguments.all) {
        // What is wrong with it the service says: it knows the clusters too.
        let sides = PlanFile::read(&plan.file, &plan.yaml).map(|read| [read.plan.source, read.plan.target]);
        let api = sides.map_or_else(|_| api.clone(), |[source, target]| api.about(&[&source, &target]));
        let begun = api.post(&["v1", "links"], &body(plan.clone(), Vec::new())).await?;
        return follow::to_the_end(&api, begun, &output).await;
    }
    let plans = read_all(&texts)?;
    let mut parts = Parts::of_plans(OperationKind::Link, plans.len());
    let set = plan_set(&api, &plans).await?;
    let mut progress = FamilyCount::new("plans processed", plans.len());
    let mut skipped = Vec::new();
    for batch in set.batches(link_order(&plans)) {
        if parts.is_detached() {
            skipped.extend(batch.iter().map(|index| plans[*index].file.as_str()));
        } else {
            link_batch(&api, &set, &texts, &batch, &request, &arguments.accept, &mut parts).await;
            progress.set(parts.count());
        }
    }
    drop(progress);
    if !skipped.is_empty() {
        note(&format!("{} {} not linked", named(&skipped), if skipped.len() == 1 { "was" } else { "were" }));
    }
    parts.show(&output)
}

/// Relates the plans to each other, also by the topics and groups that their families have now.
pub(super) async fn plan_set<'a>(api: &Api, plans: &'a [PlanFile]) -> Result<PlanSet<'a>, Failure> {
    if plans.len() <= PlanSet::FEW {
        return Ok(PlanSet::new(plans, []));
    }
    let status: ServiceStatus = api.get(&["v1", "status"], &[]).await?;
    let linked = status.families.into_iter().map(|family| {
        let mut plan = Plan::new(family.family, family.source.name, family.target.name);
        plan.topics = family.topics.into_iter().map(|topic| TopicSelector::Name(topic.name)).collect();
        plan.groups = family.groups.into_iter().map(|group| GroupPlan::named(group.record.group)).collect();
        plan
    });
    Ok(PlanSet::new(plans, linked))
}

/// Links the plans at these positions concurrently, and adds their results to `parts`.
pub(super) async fn link_batch(
    api: &Api,
    set: &PlanSet<'_>,
    texts: &[PlanText],
    batch: &[usize],
    request: &RequestOptions,
    accept: &[Acceptance],
    parts: &mut Parts,
) {
    let plans = Vec::from_iter(batch.iter().map(|index| &set.files()[*index].plan));
    let api =
        api.about(&Vec::from_iter(plans.iter().flat_map(|it| [it.source.as_str(), it.target.as_str()])));
    let requests = Vec::from_iter(batch.iter().map(|index| {
        let PlanText { file, yaml } = texts[*index].clone();
        let beside = set.beside(*index).into_iter().map(|other| texts[other].clone()).collect();
        (
            vec!["v1", "links"],
            LinkBody { file, yaml, request: request.clone(), beside, accept: accept.to_vec() },
        )
    }));
    for (plan, begun) in plans.iter().zip(api.post_all::<ReceivedOperation>(&requests).await) {
        parts.add(&api, plan.family.clone(), begun).await;
    }
}

pub fn text_of(path: &Path) -> Result<PlanText, Failure> {
    let file = path.display().to_string();
    let bytes = std::fs::read(path).map_err(|error| {
        Failure::caller(format!("{file}: {error}"), "specify the path of a plan file or a table file")
    })?;
    let yaml = decode(&file, bytes).map_err(refusal)?;
    Ok(PlanText { file, yaml })
}

fn refusal(refused: PlanError) -> Failure {
    Failure::new("caller", LinkerError::Plan(refused).problem(), exit::FAILED)
}

/// Every plan of a folder, in order of names. Other YAML files, such as the service's own, are named and
/// skipped.
fn plans_in(folder: &Path) -> Result<Vec<PlanText>, Failure> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml"))
        .map(|path| path.strip_prefix(".").map(Path::to_owned).unwrap_or(path))
        .collect();
    files.sort();
    let mut plans = Vec::new();
    for file in files {
        let text = text_of(&file)?;
        if text.yaml.lines().any(|line| line.starts_with("family:")) {
            plans.push(text)
        } else {
            note(&format!("skipping {}: it is not a plan (it has no `family:`)", text.file))
        }
    }
    if plans.is_empty() {
        Err(Failure::caller("there is no plan in this directory", "specify the plan file: towpath link FILE"))
    } else {
        Ok(plans)
    }
}

/// The plans, if all can be read and each is of another family.
pub(super) fn read_all(texts: &[PlanText]) -> Result<Vec<PlanFile>, Failure> {
    let (mut plans, mut problems): (Vec<PlanFile>, _) = (Vec::new(), Vec::new());
    let mut file_by_family = BTreeMap::new();
    for PlanText { file, yaml } in texts {
        match PlanFile::read(file, yaml) {
            Ok(read) => {
                if let Some(other) = file_by_family.insert(read.plan.family.clone(), file) {
                    let message = format!("family {} is already defined in {other}", read.plan.family);
                    problems.push(read.problem_at("family", message, "link only one of the two files"));
                }
                plans.push(read);
            }
            Err(refused) => problems.extend(refused.problems),
        }
    }
    if problems.is_empty() { Ok(plans) } else { Err(refusal(PlanError { problems })) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAN: &str = "family: views\nsource: a\ntarget: b\ntopics: [views]\n";

    #[test]
    fn the_plans_of_a_folder_are_linked_and_the_services_file_is_not() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(
            plans_in(folder.path()).unwrap_err().problem.message,
            "there is no plan in this directory"
        );
        let files =
            [("views.yaml", PLAN), ("service.yaml", "clusters: {}\n"), ("carts.yml", PLAN), ("x.txt", PLAN)];
        for (name, text) in files {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let plans = plans_in(folder.path()).unwrap();
        let names: Vec<&str> = plans.iter().map(|plan| plan.file.rsplit('/').next().unwrap()).collect();
        assert_eq!(names, ["carts.yml", "views.yaml"]);
        let twice = read_all(&plans).unwrap_err().to_string();
        assert!(
            twice.contains("views.yaml:1:9: family views is already defined in")
                && twice.contains("carts.yml"),
            "{twice}"
        );
    }

    #[test]
    fn nothing_is_sent_while_one_of_several_plans_cannot_be_read() {
        let plan = |file: &str, yaml: &str| PlanText { file: file.into(), yaml: yaml.into() };
        let wrong = plan("b.yaml", "family: carts\nsource: a\ntarget: b\ntopcs: [x]\n");
        let failure = read_all(&[plan("a.yaml", PLAN), wrong]).unwrap_err();
        let message = &failure.problem.message;
        assert!(message.contains("b.yaml:4:1") && !message.contains("a.yaml"), "{failure}");
    }
}
