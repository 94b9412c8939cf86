claim: discover keeps an edited setup and scans on request; doctor finds what link would reject; a shared group's plan needs no attention; and a report covers the records up to the present.
tier: full
nodes:
  legacy: { cluster: towpath }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views }
  - topic: { on: legacy, name: carts }
  - produce: { on: legacy, topic: views, as: views, records: &records { count: 100, bytes_max: 100, now: true } }
  - produce: { on: legacy, topic: carts, as: carts, records: *records }
  - consume: { on: legacy, topics: [views, carts], as: archiver, group: archiver }
  - await_consumer: { name: archiver, received: 200 }
  - towpath: { run: "discover --bootstrap ${legacy.bootstrap} --sample 1ms --plans trial", says: ["--broker trial/setup/broker.yaml"] }
  - shell: { run: "echo '# edited' >> trial/setup/broker.yaml; $TOWPATH plan check trial/*.yaml" }
  - towpath: { run: "discover --bootstrap ${legacy.bootstrap} --sample 1ms --plans trial --overwrite", says: ["kept the configuration"] }
  - shell: { run: "grep -x '# edited' trial/setup/broker.yaml" }
  - towpath: { run: "discover --bootstrap ${legacy.bootstrap} --target-bootstrap ${target.bootstrap} --plans trial", exit: 1, says: ["so the plans would not use ${target.bootstrap}"] }
  - towpath: { run: "discover --bootstrap ${legacy.bootstrap} --target ${target.bootstrap} --sample 1ms --plans given" }
  - shell: { run: "cat given/setup/service.yaml given/*.yaml", says: ["${target.bootstrap}", "target: target"] }
  - towpath: { run: "discover --bootstrap ${legacy.bootstrap} --sample 1ms --plans given", says: ["kept the configuration of the service in"] }
  - towpath: { run: "discover legacy --shared archiver --plans plans", says: ["3 families"] }
  - shell: { run: "sed 's/views/veiws/' plans/views.yaml > typo.yaml" }
  - towpath: { run: "doctor --config service/service.yaml typo.yaml plans/carts.yaml --json", exit: 1, says: ["did you mean views?", "the plan can be linked: 1 topic"], as: doctor }
  - shell: { run: "$TOWPATH link plans/*.yaml --service http://${service.http} > linked 2>&1 && ! grep 'not in the plan' linked" }
  - towpath: { run: "diff --all" }
  - produce: { on: legacy, topic: views, as: later, records: *records }
  - towpath: { run: "evidence report", says: ["views: The diff compared 200 records and found no difference."] }
  - shell: { run: "cat evidence/index.html", says: ['href="./views.html"', 'href="./carts.html"', "The diff compared 200 records"] }
  - towpath: { run: "evidence report views", says: ["report of 1 family", "views: The diff compared 200 records"] }
  - shell: { run: "$TOWPATH plan permissions plans/views.yaml --config service/service.yaml --deny --apply --service http://${service.http}", exit: 3, says: ["have not moved: the producers of views"] }
  - await_command: { name: doctor }
