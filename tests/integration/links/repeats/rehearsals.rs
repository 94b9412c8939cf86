//! A migration with a shared group is repeated after the target's topics were deleted.

use serde_json::{Value, json};
use towpath_linker_base::state::{COMPLETED_TOPICS_DELETED, Entry};
use towpath_plans::transition::LinkState;
use towpath_tests::estate::{Estate, LIMIT, commit_offset, open_service};
use towpath_tests::wait;
use towpath_wire::client::admin::delete_topics;

use super::world::{Family, Phase, Target, World, producers, whole};

/// A family, and the family of a group that shares its topic.
struct Rehearsal {
    owner: Family,
    shared: Family,
}

impl Rehearsal {
    /// Completes the shared group's family. The owner's groups and producers have moved.
    async fn start(world: &World) -> Rehearsal {
        let owner = world.family_in(Phase::Linked).await;
        let name = format!("shared-{}", owner.name);
        let shared = Family { moved: name.clone(), other: String::new(), spare_topic: String::new(), name };
        commit_offset(&world.estate.source.client, &shared.moved, &owner.name, 1).await;
        let rehearsal = Rehearsal { owner, shared };
        let Rehearsal { owner, shared } = &rehearsal;
        for (route, family, body) in [
            ("link", shared, rehearsal.shared_link(&shared.name)),
            ("cutover", owner, json!({})),
            ("cutover", shared, json!({})),
            ("cutover", owner, producers()),
            ("complete", shared, whole()),
        ] {
            world.run(route, family, &body).await.unwrap_or_else(|error| panic!("{route}: {error}"));
        }
        rehearsal
    }

    fn shared_link(&self, family: &str) -> Value {
        self.shared.link(|plan| {
            plan["family"] = json!(family);
            plan["topics"] = json!([]);
            plan["uses"] = json!([self.owner.name]);
            plan["groups"].as_array_mut().unwrap().truncate(1);
        })
    }

    /// Completes the owner, and deletes its topic on the target.
    async fn discard(&self, world: &World) {
        world.run("complete", &self.owner, &whole()).await.unwrap();
        world.run("link", &self.shared, &self.shared_link(&self.shared.name)).await.unwrap();
        delete_topics(&world.estate.target.client, &[&self.owner.name]).await.unwrap();
    }

    async fn link_renamed_owner(&self, world: &World) {
        let renamed = self.owner.link(|plan| plan["family"] = json!("second"));
        world.run("link", &self.owner, &renamed).await.unwrap();
    }

    /// Links the shared group's family again under its name, as version 0.6 could.
    async fn link_as_earlier_version(&self, world: &World) {
        let journal = world.estate.service.journal();
        let mut linked = journal.with(|it| it.families[&self.shared.name].linked.clone());
        linked.term.generation += 1;
        journal.append(Entry::Linked(Box::new(linked))).await.unwrap();
        world.run("link", &self.shared, &self.shared_link(&self.shared.name)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_is_repeated_under_new_names_once_its_topics_are_deleted() {
    let world = World::start(Target::Kafka).await;
    let rehearsal = Rehearsal::start(&world).await;
    let Rehearsal { owner, shared } = &rehearsal;
    let renamed = rehearsal.shared_link("second-shared");
    let error = world.run("link", shared, &renamed).await.unwrap_err();
    assert!(error.contains("is permanently on cluster"), "{error}");

    rehearsal.discard(&world).await;
    let error = world.run("link", owner, &owner.link(|_| {})).await.unwrap_err();
    assert!(error.contains(COMPLETED_TOPICS_DELETED) && error.contains("a new name"), "{error}");
    rehearsal.link_renamed_owner(&world).await;
    let error = world.run("link", shared, &rehearsal.shared_link(&shared.name)).await.unwrap_err();
    assert!(error.contains(COMPLETED_TOPICS_DELETED), "{error}");
    world.run("link", shared, &renamed).await.unwrap();
    world.estate.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_completion_of_a_shared_group_is_restored_only_while_its_topic_is_the_same() {
    let world = World::start(Target::Kafka).await;
    let (reopened, repeated) = tokio::join!(Rehearsal::start(&world), Rehearsal::start(&world));
    reopened.link_as_earlier_version(&world).await;
    repeated.discard(&world).await;
    repeated.link_renamed_owner(&world).await;
    repeated.link_as_earlier_version(&world).await;

    let Estate { source, target, service, folder } = world.into_estate();
    service.close().await;
    drop(service);
    let service = open_service(&std::fs::read_to_string(folder.path().join("service.yaml")).unwrap()).await;
    wait::until("the starts to end", LIMIT, async || Ok(service.ready().ok())).await.unwrap();
    let state = |family: &Family| service.journal().with(|it| it.families[&family.name].link.state.clone());
    assert_eq!(state(&reopened.shared), LinkState::Completed);
    assert!(!state(&repeated.shared).is_over());
    assert!(service.family(&repeated.shared.name).is_ok());
    Estate { source, target, service, folder }.stop().await;
}
