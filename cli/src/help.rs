//! The text that `--help` prints below the options: when to use a command, examples, and the next step. A
//! test parses every example as a command line.

/// The whole of `towpath --help`. A test checks that it names every command.
pub const TOWPATH: &str = "\
Migrates Kafka topics, consumer groups and producers to another cluster.

Usage: towpath <COMMAND> [--help] [--json]  |  towpath --version

A migration, in this order:
  discover   Scan a cluster, and propose a plan for each family of topics
  serve      Run the linking service, which does the work of the next steps
  migrate    Mirror and compare, then move each application when it is ready
  complete   End the migration of a family (cannot be undone)
  evidence   Report, export and verify the signed record of a migration

At any time:
  status     Show what happens next in each family, and who it is waiting for
  rollback   Move consumer groups or producers back to the source
  demo       Run a whole migration on this machine, in about two minutes

Other commands:
  Setup:         worker, broker, doctor, plan, handbook, completion
  Single steps:  link, diff, cutover, connectors, pause, resume, cancel
  Operations:    operations, watch, abort
  Readiness:     scorecard, freshness, drill, erasure, cost, attest
  Repair:        strays, fence, offsets, recovery
  Iceberg:       table";

pub const MIGRATE: &str = "\
The command checks all plans, links them, and compares both sides. The linking service then moves
each group when its owners have redeployed it, and finally the connectors and producers. It stops
before `complete`, and forces no move. Most alarms stop a family's moves, and so does a rollback.
The command shows who each family is waiting for. The migration continues after Ctrl-C and after a
restart of the service. Repeat the command to follow it again, or to change an option.

  towpath migrate plans/*.yaml --dry-run        check the plans, and print the order of the steps
  towpath migrate plans/*.yaml --until linked   only mirror and compare
  towpath migrate plans/*.yaml --window 22:00-04:00
  towpath migrate product-views --pause";

pub const BROKER: &str = "\
Standard Kafka clients can connect to the broker. By default, it listens only on loopback.

  towpath broker --data /var/lib/towpath
  towpath broker --data data --store s3://bucket/prefix
  towpath broker --cluster --node-id 2 --store s3://bucket/prefix --listen 127.0.0.1:9093";

pub const BROKER_STATUS: &str = "\
A load of 100 % is the mean of the cluster. Exit code 0: no findings; 5: a partition is offline, or
a broker is down or unreachable.

  towpath broker status
  towpath broker status --bootstrap broker-1:9092 --command-config admin.properties";

pub const BROKER_UNPIN: &str = "\
kafka-reassign-partitions.sh pins a partition to a broker. `towpath broker status` lists the pins.

  towpath broker unpin product-views --partitions 0,3";

pub const AUDIT: &str = "\
The audit can run while the broker is running. Exit code 0: no findings; 5: findings.

  towpath broker audit --store file:///var/lib/towpath/store --checksums
  towpath broker audit --store s3://shop/towpath --repair-from s3://shop-backups/towpath
  towpath broker audit --store s3://shop-backups/towpath --checksums";

pub const BROKER_BACKUP: &str = "\
The backup has everything that was acknowledged before the command began. Only new objects are
copied, so run the same command again to continue after an interruption.

  towpath broker backup --store s3://shop/towpath --to s3://shop-backups/towpath";

pub const BROKER_RESTORE: &str = "\
Run the same command again to continue after an interruption. Exit code 5: the backup is damaged,
and the rest of it was restored.

  towpath broker restore --from s3://shop-backups/towpath --store s3://shop/restored
  towpath broker restore --topic orders --store s3://shop/towpath";

pub const DEMO: &str = "\
The demo starts its own brokers and removes its data afterwards. With --legacy, it prompts before
it creates anything on your cluster.

  towpath demo
  towpath demo --console                     migrate an estate yourself, in the browser
  towpath demo --secure                      use TLS, authentication and ACLs
  towpath demo --brokers 3                   migrate to a cluster, and kill one of its brokers
  towpath demo --workers 2                   copy and compare through workers
  towpath demo --legacy kafka-1:9092";

pub const SERVE: &str = "\
A minimal configuration file:
  clusters:
    legacy: { bootstrap: \"127.0.0.1:19092\" }
    towpath: { bootstrap: \"127.0.0.1:9092\" }
  store: \"file:///var/lib/towpath/store\"
  data: \"/var/lib/towpath/linker\"

  towpath serve --config service.yaml";

pub const WORKER: &str = "\
Add workers if one machine is too slow for a family. A worker keeps no state. It needs the service's
version, and a token with the role `worker`. List the service and its standby in --service.

  towpath worker --config service.yaml
  towpath worker --config worker.yaml --service https://linker-a:8088,https://linker-b:8088";

pub const DISCOVER: &str = "\
The scan only reads: it creates no topic, joins no group and commits no offset. What the principal
may not see is listed with the command that grants the permission.

  towpath discover --bootstrap old:9092 --target-bootstrap new:9092 --plans plans
  towpath discover --bootstrap old:9092 --plans plans   the target is a new bundled broker
  towpath discover --bootstrap kafka-1:9093 --command-config client.properties --plans plans
  towpath discover legacy --config service.yaml --plans plans
  towpath discover legacy --config service.yaml --since monday.json
  towpath discover legacy                    show the latest scan of the running service";

pub const DOCTOR: &str = "\
This command needs no linking service and does not disturb a running one. Run it as the service's
user, with the service's environment. Exit code 0: no check failed; 1: a check failed.

  towpath doctor --config service.yaml
  towpath doctor plans/*.yaml      also check that the plans can be linked";

pub const PLAN_CHECK: &str = "\
This command connects to neither the linking service nor a cluster. A minimal plan:
  family: product-views
  source: legacy
  target: towpath
  topics: [product-views]
  groups: [session-ranker]

  towpath plan check views.yaml
  towpath plan check views.yaml carts.yaml   also check for conflicts between the plans";

pub const PLAN_SHOW: &str = "\
This command needs no linking service. With --config, it connects to the clusters.

  towpath plan show views.yaml
  towpath plan show views.yaml --config service.yaml   also estimate the catch-up time";

pub const PLAN_PERMISSIONS: &str = "\
Without --apply and --deny, the command connects to nothing, and prints a shell script for the
administrators of both clusters.

  towpath plan permissions plans/*.yaml --apply --source-admin admin.properties
  towpath plan permissions plans/*.yaml --deny --apply --source-admin admin.properties
  towpath plan permissions views.yaml --config service.yaml
  towpath plan permissions views.yaml --group ranker --consumer User:ranker";

pub const LINK: &str = "\
Linking starts mirroring and does not move any clients. To change an active plan, edit the file
and link it again.

  towpath link views.yaml --dry-run          validate the plan against both clusters
  towpath link views.yaml
  towpath link views.yaml carts.yaml         link several plans, in dependency order
  towpath link --all                         link all plans in the current directory

Next, run `towpath status FAMILY --watch` until the mirror has caught up.";

pub const STATUS: &str = "\
The output ends with the command to run next.

  towpath status                             one line per family, and the running operations
  towpath status product-views --watch       topics, groups, lag and rollback windows
  towpath status product-views carts
  towpath status --all --partitions";

pub const DIFF: &str = "\
The diff reads both clusters independently of the mirror, up to the source's current end offsets.
Exit code 0: no differences; 5: differences found; 4: some records could not be compared yet.

  towpath diff product-views
  towpath diff --all";

pub const CUTOVER: &str = "\
First give consumers the target's `bootstrap.servers`. Without `redeploy: rolling`, they are held
until their group moves. If a gate blocks the move, the command prints the cause and the fix.
`towpath rollback` reverses a cutover. Each move saves a recovery sheet in ./towpath-recovery,
which shows how to reverse the move without Towpath; with --json, the sheet is in the document.

  towpath cutover product-views --dry-run    show the gates and steps
  towpath cutover product-views --group session-ranker
  towpath cutover product-views --group session-ranker --partitions 2   move two partitions first
  towpath cutover product-views              move all groups in waves; repeat to continue
  towpath cutover product-views --when-ready   move each group during its rolling redeploy
  towpath cutover --all --dry-run            show what blocks the cutover of each family

The bundled broker forwards produce requests to the source until the producer cutover. After the
producer cutover, the target accepts the writes and the link mirrors them back to the source.

  towpath cutover product-views --producers --dry-run
  towpath cutover product-views --producers";

pub const ROLLBACK: &str = "\
A group resumes on the source at the record after the last one that it committed on the target.
Consumers that are held on the source resume automatically. Consumers of a fenced group must be
restarted by their owners.

  towpath rollback product-views --group session-ranker
  towpath rollback product-views             roll back all groups, in reverse order
  towpath rollback product-views --when-ready=2h   follow a rolling redeploy to the source
  towpath rollback product-views --producers   let the source accept the writes again

If the target and its store are lost, make sure that the target is stopped, then run:

  towpath rollback product-views --target-lost --target-is-stopped";

pub const SCORECARD: &str = "\
The domains are freshness, replay, recovery, governance, cost and migration. A check that is not
measured, or measured too long ago, is unknown. Exit code 0: all pass; 3: one fails; 4: unknown.

  towpath scorecard product-views
  towpath scorecard product-views --domain governance
  towpath scorecard product-views --html scorecard.html";

pub const FRESHNESS: &str = "\
The plan must enable freshness, or give a group a budget or a probe. Each stage shows the time that
it adds for the records of each percentile. The group does not wait for a stage in parentheses.

  towpath freshness product-views";

pub const DRILL: &str = "\
Without a command, this estimates the cost, runs the burst and the replay, and lists what is left to
do. The exit code is that of the scorecard, or 1 if a drill has ended without a result.

  towpath drill product-views
  towpath drill product-views --hold 10s --dry-run";

pub const DRILL_REPLAY: &str = "\
The drill joins no group and commits no offset. Exit code 0: pass; 3: fail; 4: unknown.

  towpath drill replay product-views --dry-run
  towpath drill replay product-views --side target --since 6h --rate 200MB";

pub const DRILL_BURST: &str = "\
The drill creates one topic whose name begins with towpath-drill-, and deletes it afterwards.
Only --hold pauses consumers; its dry run states each pause.

  towpath drill burst product-views --hold 10s --dry-run
  towpath drill burst product-views --factor 10 --duration 2m";

pub const DRILL_ROLLBACK: &str = "\
Start the group's consumers on both clusters first. Both moves are real, with their usual gates.

  towpath drill rollback product-views --group session-ranker";

pub const DRILL_RECOVERY: &str = "\
The drill watches the side on which the groups consume. It prints when you should cause the failure.

  towpath drill recovery product-views --failure consumer
  towpath drill recovery product-views --run restart-broker";

pub const ERASURE_CHECK: &str = "\
The check reads all records and erases nothing. The evidence records only the key's pseudonym.
Exit code 0: no value was found; 3: values remain; 4: the search is incomplete.

  towpath erasure check product-views --key user-4711";

pub const COST: &str = "\
Each input is marked as measured or assumed. Without a family, no linking service is needed.

  towpath cost --set write_rate=30MB --set fan_out=3
  towpath cost --discovery legacy.json
  towpath cost product-views --prices prices.yaml";

pub const ATTEST: &str = "\
An attested domain is shown as attested, never as passed. It satisfies `readiness.require` while
the domain is unknown, but not if a check fails. This command needs the role `approver`.

  towpath attest product-views --domain recovery --statement \"TEST-1042\"";

pub const PAUSE: &str = "\
Clients stay connected, but the mirror topics receive no new records until you resume the link.

  towpath pause product-views --reason \"broker upgrade\"

Next, run `towpath resume FAMILY`.";

pub const RESUME: &str = "\
Mirroring continues from the offsets where it stopped. `towpath status FAMILY` lists halted
partitions and the cause of each halt. If nothing is paused or halted, the command acknowledges the
family's alarms about past events, such as an expired hold. The evidence records that.

  towpath resume product-views
  towpath resume product-views --accept loss=product-views-3   skip records that were deleted";

pub const COMPLETE: &str = "\
Complete a group when you no longer need to roll it back. Completion cannot be undone.

Without --group, the command ends the migration of the whole family: its groups and producers stay
on the target, and its mirror topics become regular topics. The command first compares both
clusters up to their end offsets, and is blocked by groups that are in no plan. A dry run
lists everything that blocks the completion. Afterwards, the service keeps the groups stopped on the
source, and copies a forgotten producer's records. (For tab completion, see `towpath completion`.)

  towpath complete product-views --group session-ranker --dry-run
  towpath complete product-views --group session-ranker
  towpath complete --all --when-ready        wait for each family in turn, and complete it
  towpath complete product-views --dry-run";

pub const CANCEL: &str = "\
Roll back any group that is on the target first. The family's evidence is kept.

  towpath cancel product-views --dry-run
  towpath cancel product-views";

pub const TRANSLATE: &str = "\
By default, the command translates a source offset to a target offset.

  towpath offsets translate product-views --topic product-views --partition 0 --offset 1200";

pub const FENCE_LIST: &str = "\
A fence is a group member that Towpath keeps on the source after a cutover. It prevents the
group's remaining consumers from consuming there.

  towpath fence list product-views";

pub const FENCE_RELEASE: &str = "\
The command fails while the group is on the target and depends on the fence. After `complete`,
the service keeps the groups stopped on the source, and watches its topics. End that watch before
you use the source for tests.

  towpath fence release product-views --group session-ranker
  towpath fence release product-views        end the watch of a completed family's source";

pub const STRAYS_LIST: &str = "\
A producer that still connects to the source after the producer cutover writes records that the
target does not have. The link detects these direct writes and records their offsets.

  towpath strays list product-views";

pub const STRAYS_COPY: &str = "\
Each record is copied only once, even if you repeat the command.

  towpath strays copy product-views --dry-run
  towpath strays copy product-views";

pub const TABLE_DRAFT: &str = "\
The linking service samples the topic. Edit the file, in particular its mask, before you apply it.

  towpath table draft --cluster legacy --topic product-views";

pub const TABLE_APPLY: &str = "\
The service writes the topic's existing records first, and then commits new records every minute.
Apply a changed file to add columns or to change the mask. A stricter mask rewrites existing rows.

  towpath table apply views.yaml --dry-run    show the columns and some masked rows
  towpath table apply views.yaml --wait       follow the backfill";

pub const TABLE_STATUS: &str = "\
`behind` is the time since the table last had all committed records.

  towpath table status
  towpath table status recs.product_views";

pub const TABLE_DIFF: &str = "\
The result is recorded in the table's evidence. Exit code 0: no differences; 4: inconclusive;
5: differences.

  towpath table diff recs.product_views";

pub const TABLE_MOVE: &str = "\
A family must mirror the topic between both clusters. `complete` and `cancel` move its tables too.

  towpath table move recs.product_views --to towpath
  towpath table move recs.product_views --to legacy --accept gap    if the other cluster is lost";

pub const TABLE_ERASE: &str = "\
Keys are values of the file's `erase.column`. The service collects requests, and executes them
before `erase.within` has passed. This cannot be undone, and it does not change the topic.
Exit code with --now: 0: no key is left; 4: inconclusive; 5: a key was still found.

  towpath table erase recs.product_views --key user-4711
  towpath table erase recs.product_views --keys requests.txt --now";

pub const TABLE_PAUSE: &str = "\
Resume the table before the topic's retention deletes unread records. Erasures continue.

  towpath table pause recs.product_views";

pub const TABLE_RESUME: &str = "\
The command also acknowledges the alarms about the records and key schemas so far.

  towpath table resume recs.product_views
  towpath table resume recs.product_views --accept gap    after the topic has lost records";

pub const TABLE_REMOVE: &str = "\
If you apply the file again, the table continues where it stopped.

  towpath table remove recs.product_views";

pub const CONNECTORS_LIST: &str = "\
A connector that has moved stays on the other side, stopped, so that it can move back.

  towpath connectors list product-views";

pub const CONNECTORS_CUTOVER: &str = "\
The connector is stopped, its offsets are copied, and it is started on the target. It never runs
on both sides.

  towpath connectors cutover product-views --dry-run
  towpath connectors cutover product-views --connector views-to-s3";

pub const CONNECTORS_ROLLBACK: &str = "\
The connector resumes on the source where it has stopped on the target.

  towpath connectors rollback product-views --connector views-to-s3";

pub const HANDBOOK: &str = "\
The page begins with the owner's answer: redeploy now, wait, or done. It then says what to change,
what the client will log, and how to check. It is Markdown. With --json, `owners` has the answer.

  towpath handbook product-views
  towpath handbook product-views --group ranker
  towpath handbook product-views --group ranker --client franz-go";

pub const EVIDENCE_LIST: &str = "\
Entries are listed from oldest to newest.

  towpath evidence list product-views --last 20
  towpath evidence list --bundle product-views.evidence";

pub const EVIDENCE_EXPORT: &str = "\
The bundle is a single file that can be verified without the linking service.

  towpath evidence export product-views --output product-views.evidence

Next, run `towpath evidence verify FILE --trust KEYFILE` on any machine.";

pub const EVIDENCE_VERIFY: &str = "\
This command needs no linking service. If the service generated its own signing key, the public
key is signing-key.pub.pem in the service's data directory.

  towpath evidence verify product-views.evidence --trust signing-key.pub.pem";

pub const EVIDENCE_REPORT: &str = "\
Each report is a single HTML file. With a bundle, the command needs no linking service.

  towpath evidence report
  towpath evidence report product-views
  towpath evidence report product-views.evidence --output report.html";

pub const OPERATIONS: &str = "\
The linking service runs each command as an operation, which continues if the terminal closes.

  towpath operations
  towpath operations --all                   include finished operations

`towpath watch` follows an operation, and `towpath abort` stops it.";

pub const WATCH: &str = "\
The command exits with the operation's exit code. Ctrl-C stops watching, but not the operation.

  towpath watch                              follow the only operation in progress
  towpath watch cutover-0123456789ab";

pub const ABORT: &str = "\
A move that has not reached its `record` step is reverted. After that step the move continues,
and you can reverse it with `towpath rollback`.

  towpath abort                              abort the only operation in progress
  towpath abort cutover-0123456789ab --reason \"wrong group\"";

pub const RECOVERY: &str = "\
The linking service builds this recovery sheet from its journal, so the command also works while
both clusters are unreachable. Keep a copy in case the linking service is lost too.

  towpath recovery product-views --group session-ranker";

pub const COMPLETION: &str = "\
Add the line for your shell to its startup file:
  bash, in ~/.bashrc:                     source <(towpath completion bash)
  zsh, in ~/.zshrc, after compinit:       source <(towpath completion zsh)
  fish, in ~/.config/fish/config.fish:    towpath completion fish | source

Family names, group IDs and operation IDs are completed if the linking service (TOWPATH_SERVICE,
TOWPATH_TOKEN) responds without delay.";
