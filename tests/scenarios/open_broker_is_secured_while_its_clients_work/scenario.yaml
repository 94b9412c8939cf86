claim: A broker that runs open is secured in two restarts, as docs/guides/broker-authentication.md says, and clients that work there all the time miss nothing.
tier: full
needs: [python3]
timeout_s: 240
nodes:
  target: { broker: { users: [admin, shop, ranker] } }
steps:
  - shell: { run: "python3 secure.py open" }
  - stop: target
  - start: target
  - topic: { on: target, name: views, partitions: 4 }
  - produce: { on: target, topic: views, as: before, background: true, rate: 300 }
  - consume: { on: target, topics: [views], group: readers, as: old }
  - await_consumer: { name: old, received: 200 }

  # A second listener, and ACLs that refuse nothing yet.
  - shell: { run: "python3 secure.py both" }
  - stop: target
  - start: target
  - await_consumer: { name: old, more: 200 }

  # Users; the clients move one by one.
  - for_each:
      name: user
      in: [shop, ranker]
      steps:
        - shell: { run: "sh admin configs --alter --entity-type users --entity-name ${user} --add-config \"SCRAM-SHA-512=[password=$(cat secrets/${user}.password)]\"" }
  - consume: { on: target, topics: [views], group: readers, as: new, login: { user: ranker } }
  - await_consumer: { name: new, assigned: 2 }
  - stop_consumer: { name: old }
  - produce: { on: target, topic: views, as: after, background: true, rate: 300, login: { user: shop } }
  - await_acked: { load: after, more: 200 }
  - finish: { load: before }

  # ACLs. From the first one on nobody else is let in, so that one is for everybody, and goes last.
  - shell: { run: "sh admin acls --add --allow-principal 'User:*' --operation All --topic views --group readers" }
  - shell: { run: "sh admin acls --add --allow-principal User:shop --producer --topic views" }
  - shell: { run: "sh admin acls --add --allow-principal User:ranker --consumer --topic views --group readers" }
  - shell: { run: "sh admin acls --remove --force --allow-principal 'User:*' --operation All --topic views --group readers" }
  - await_consumer: { name: new, more: 200 }

  # Nobody comes the old way any more.
  - shell: { run: "python3 secure.py closed" }
  - stop: target
  - start: target
  - await_acked: { load: after, more: 200 }
  - finish: { load: after }
  - expect_delivered: { consumers: [old, new], loads: [before, after] }
  - shell: { run: "! (exec 3<> /dev/tcp/$(echo ${target.bootstrap} | tr : /))", says: [refused] }
