//! Damaged and deleted slots and fences: acknowledged records after them are recovered or reported as lost.

use super::*;

/// Starts a broker that must be refused; returns the slot that the error names.
async fn refused(world: &World) -> String {
    let before = world.slots().await;
    let refused = world.open_as(world.registrar.register()).await.err().expect("a refusal");
    assert!(refused.to_string().contains("--accept-wal-loss"), "{refused}");
    assert_eq!(world.slots().await, before, "a start that is refused writes nothing");
    match refused {
        WalOpenError::Slot { object, .. } | WalOpenError::Missing { object, .. } => object,
        other => panic!("{other}"),
    }
}

/// Runs a broker that puts one slot for each record, and kills it.
async fn life(world: &World, records: usize) -> Running {
    let mut running = world.start().await;
    for _ in 0..records {
        running.append(&world.env);
        running.all_durable().await;
    }
    running.wal.kill();
    running
}

async fn damage(world: &World, epoch: i64, slot: u64) -> String {
    let path = world_path(epoch, slot);
    let mut object = world.store.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
    *object.last_mut().unwrap() ^= 1;
    object.pop();
    world.store.put(&path, object.into()).await.unwrap();
    path.to_string()
}

async fn remove(world: &World, epoch: i64, slot: u64) -> String {
    let path = world_path(epoch, slot);
    world.store.delete(&path).await.unwrap();
    path.to_string()
}

fn sequences(running: &Running) -> Vec<u64> {
    running.replayed.iter().map(|(sequence, _)| *sequence).collect()
}

/// Checks that the broker works: the next start finds what it acknowledges now and everything that it
/// recovered.
async fn assert_works(world: &World, mut running: Running) {
    let found = running.replayed.clone();
    running.append(&world.env);
    running.all_durable().await;
    running.wal.kill();
    let next = world.open_accepting_loss(world.registrar.register()).await;
    assert_eq!(next.replayed, [found, running.appended].concat());
    next.wal.kill();
}

#[tokio::test(start_paused = true)]
async fn a_damaged_slot_stops_the_start_until_its_loss_is_accepted() {
    let world = World::new(2);
    life(&world, 3).await;
    let path = damage(&world, 0, 1).await;
    assert_eq!(refused(&world).await, path);

    // The records after it are found, and so are new ones, at every later start.
    let mut two = world.open_accepting_loss(world.registrar.register()).await;
    assert_eq!(sequences(&two), [0, 2]);
    two.append(&world.env);
    two.all_durable().await;
    two.wal.kill();
    let three = world.open_accepting_loss(world.registrar.register()).await;
    assert_eq!(sequences(&three)[..2], [0, 2]);
    assert_eq!(three.replayed[2..], two.appended);
    // A snapshot in the store may include the lost record: no sequence number is used twice.
    assert!(two.appended[0].0 > 2, "{:?}", sequences(&three));
}

#[tokio::test(start_paused = true)]
async fn everything_after_a_damaged_fence_is_found() {
    for void in [false, true] {
        let world = World::new(3);
        let one = life(&world, 3).await;
        let two = life(&world, 4).await;
        let path = damage(&world, 0, 3).await;
        if void {
            // A put of the first broker that was in flight when it was fenced; the second used the same
            // number.
            let (owner, body) = (Arc::<Acks>::default(), Bytes::from_static(b"never acknowledged"));
            let record = WalRecord { head: Bytes::new(), body, body_crc: None, owner, mark: 1 };
            let id = slot::SlotId { node_id: NODE, wal_id: WAL_ID, epoch: 0, slot: 4 };
            let late = slot::records(id, Uuid::from_u128(1), 3, 3, [record].iter());
            world.store.put(&id.path(), late).await.unwrap();
        }
        assert_eq!(refused(&world).await, path);
        let three = world.open_accepting_loss(world.registrar.register()).await;
        assert_eq!(three.replayed, [one.appended, two.appended].concat(), "void: {void}");
        assert_works(&world, three).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_started_after_a_damaged_fence_and_wrote_nothing_yet_is_fenced() {
    let world = World::new(3);
    life(&world, 3).await;
    let mut two = world.start().await;
    damage(&world, 0, 3).await;
    let three = world.open_accepting_loss(world.registrar.register()).await;
    silence(&two);
    two.append(&world.env);
    assert_eq!(two.wal.failed().await, WalError::Fenced(by(2)));
    assert_works(&world, three).await;
}

#[tokio::test(start_paused = true)]
async fn a_running_broker_with_a_damaged_slot_is_fenced_although_an_earlier_start_crashed_before_it_did() {
    for writes_between in [false, true] {
        let world = World::new(3);
        let mut one = world.start().await;
        for _ in 0..3 {
            one.append(&world.env);
            one.all_durable().await;
        }
        damage(&world, 0, 2).await;
        // One broker registered and died; the next one got as far as fencing that registration.
        world.registrar.register();
        let slow = Faults { delay_max: Duration::from_millis(100), ..Faults::NONE };
        let way = FaultyStore::new(world.objects.clone(), world.env.clone(), slow);
        let registered = world.registrar.register();
        let dies = async {
            while !world.epochs().await.contains(&1) {
                world.env.sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            biased;
            () = dies => {}
            opened = world.open_with(&way, registered, true) => panic!("it started: {}", opened.is_ok()),
        }
        assert_eq!(world.epochs().await, [0, 0, 0, 1]);
        let mut expected = vec![0, 1];
        if writes_between {
            one.append(&world.env);
            one.all_durable().await;
            expected.push(3);
        }
        let four = world.open_accepting_loss(world.registrar.register()).await;
        silence(&one);
        assert_eq!(sequences(&four), expected);
        one.append(&world.env);
        assert_eq!(one.wal.failed().await, WalError::Fenced(by(3)));
        assert_works(&world, four).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_wrote_nothing_yet_is_fenced_although_a_late_slot_follows_its_damaged_fence() {
    let world = World::new(3);
    life(&world, 3).await;
    let mut two = world.start().await;
    damage(&world, 0, 3).await;
    // A put in flight when the first broker was fenced, which arrived later.
    let (owner, body) = (Arc::<Acks>::default(), Bytes::from_static(b"never acknowledged"));
    let record = WalRecord { head: Bytes::new(), body, body_crc: None, owner, mark: 1 };
    let id = slot::SlotId { node_id: NODE, wal_id: WAL_ID, epoch: 0, slot: 4 };
    let late = slot::records(id, Uuid::from_u128(1), 3, 3, [record].iter());
    world.store.put(&id.path(), late).await.unwrap();
    let three = world.open_accepting_loss(world.registrar.register()).await;
    silence(&two);
    two.append(&world.env);
    assert_eq!(two.wal.failed().await, WalError::Fenced(by(2)));
    assert_works(&world, three).await;
}

#[tokio::test(start_paused = true)]
async fn sequence_numbers_of_an_unknown_count_of_lost_records_are_not_reused() {
    let world = World::new(3);
    life(&world, 3).await;
    assert_eq!(damage(&world, 0, 2).await, refused(&world).await);
    let two = world.open_accepting_loss(world.registrar.register()).await;
    assert_eq!(sequences(&two), [0, 1]);
    assert!(two.wal.next_sequence() > u64::from(u32::MAX), "a slot holds fewer");
    assert_works(&world, two).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_slot_is_named_and_not_taken_for_the_end() {
    for gone in [0, 1, 3] {
        let world = World::new(7);
        let one = life(&world, 5).await;
        let path = remove(&world, 0, gone).await;
        assert_eq!(refused(&world).await, path);
        let two = world.open_accepting_loss(world.registrar.register()).await;
        let left: Vec<_> = one.appended.into_iter().filter(|(sequence, _)| *sequence != gone).collect();
        assert_eq!(two.replayed, left);
        assert_eq!(two.wal.next_sequence(), 5, "it is known how many are lost");
        assert_works(&world, two).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slot_deleted_before_a_fence_is_not_taken_for_the_end_even_without_later_records() {
    for gone in [1, 2] {
        let world = World::new(7);
        let one = life(&world, 3).await;
        life(&world, 0).await;
        let path = remove(&world, 0, gone).await;
        assert_eq!(refused(&world).await, path);
        let three = world.open_accepting_loss(world.registrar.register()).await;
        assert_eq!(three.replayed.len(), one.appended.len() - 1);
        assert_eq!(three.wal.next_sequence(), 3, "the fence knows how many there were");
        assert_works(&world, three).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_closing_slot_before_a_fence_is_noticed_so_that_the_next_broker_is_fenced() {
    let world = World::new(7);
    let mut one = world.start().await;
    one.append(&world.env);
    one.wal.close().await;
    let mut two = world.start().await;
    let path = remove(&world, 0, 1).await;
    assert_eq!(refused(&world).await, path);
    let three = world.open_accepting_loss(world.registrar.register()).await;
    assert_eq!(three.replayed, one.appended);
    silence(&two);
    two.append(&world.env);
    assert!(matches!(two.wal.failed().await, WalError::Fenced(_)));
    assert_works(&world, three).await;
}

#[tokio::test(start_paused = true)]
async fn everything_after_a_deleted_fence_is_found_and_the_fence_is_restored() {
    let world = World::new(7);
    let mut one = world.start().await;
    one.append(&world.env);
    one.all_durable().await;
    let two = life(&world, 2).await;
    let path = remove(&world, 0, 1).await;
    assert_eq!(refused(&world).await, path);
    let three = world.open_accepting_loss(world.registrar.register()).await;
    assert_eq!(three.replayed, [one.appended.clone(), two.appended].concat());
    silence(&one);
    one.append(&world.env);
    assert!(matches!(one.wal.failed().await, WalError::Fenced(_)));
    three.wal.kill();
    // The fence is back, so this start accepts no loss.
    let four = world.start().await;
    assert_eq!(four.replayed, three.replayed);
}

#[tokio::test(start_paused = true)]
async fn deleted_last_slots_are_noticed_from_the_snapshot_of_the_last_upload() {
    let world = World::new(7);
    life(&world, 3).await;
    world.registrar.0.lock().known_below = 3;
    let path = remove(&world, 0, 2).await;
    assert_eq!(refused(&world).await, path);
    let two = world.open_accepting_loss(world.registrar.register()).await;
    assert_eq!((sequences(&two), two.wal.next_sequence()), (vec![0, 1], 3));
    assert_works(&world, two).await;
}
