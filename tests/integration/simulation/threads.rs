//! Runs the diff's reader threads in turns with their runtime, so that their timing cannot change a run.

use std::cell::RefCell;
use std::pin::Pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Waker};

struct Turns {
    granted: Receiver<Waker>,
    ended: Sender<()>,
    /// Wakes the task that grants the turns.
    waker: Waker,
}

thread_local! {
    static TURNS: RefCell<Option<Turns>> = const { RefCell::new(None) };
}

pub fn spawn(work: Box<dyn FnOnce() + Send>) {
    let (grant, granted) = channel();
    let (ended, on_end) = channel();
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        let waker = await_turn(&granted);
        TURNS.set(Some(Turns { granted, ended, waker }));
        let _runtime = runtime.enter();
        work();
        TURNS.take();
    });
    tokio::spawn(std::future::poll_fn(move |context| {
        grant.send(context.waker().clone()).unwrap();
        if on_end.recv().is_ok() { Poll::Pending } else { Poll::Ready(()) }
    }));
}

pub fn block_on(mut future: Pin<&mut dyn Future<Output = ()>>) {
    TURNS.with_borrow_mut(|turns| {
        let turns = turns.as_mut().expect("only a simulated thread blocks");
        while future.as_mut().poll(&mut Context::from_waker(&turns.waker)).is_pending() {
            turns.ended.send(()).unwrap();
            turns.waker = await_turn(&turns.granted);
        }
    });
}

/// Never returns after the thread's process has crashed.
fn await_turn(granted: &Receiver<Waker>) -> Waker {
    loop {
        match granted.recv() {
            Ok(waker) => return waker,
            Err(_) => std::thread::park(),
        }
    }
}
