//! Measures how long the namespace thread runs between two opportunities to serve calls.

use super::Node;
use hadal_env::Env;
use hadal_types::LogLimit;
use std::cmp::Reverse;
use std::rc::Rc;
use std::time::Duration;

/// A pause with more CPU time than this is logged.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The number of kinds of work that a log line names.
const NAMED_MAX: usize = 4;

/// Records every pass over the thread's tasks that begins with the namespace loaded.
pub(crate) fn observe<E: Env>(node: &Rc<Node<E>>) {
    let (weak, limit, mut was_loaded) = (Rc::downgrade(node), LogLimit::default(), false);
    node.env.observe_passes(Box::new(move |cpu, work| {
        let Some(node) = weak.upgrade() else { return };
        if !std::mem::replace(&mut was_loaded, node.namesystem.borrow().is_some()) {
            return;
        }
        node.calls
            .pauses
            .borrow_mut()
            .record(cpu.as_micros() as u64);
        if cpu > PAUSE_MAX
            && let Some(suppressed) = limit.admit(node.env.now())
        {
            let (ms, work) = (cpu.as_millis(), longest(work));
            tracing::warn!(
                "the namespace thread kept calls waiting for {ms} ms of CPU time; elapsed time: \
                 {work}{suppressed}"
            );
        }
    }));
}

fn longest(work: &[(&str, Duration)]) -> String {
    let mut work = work.to_vec();
    work.sort_by_key(|(_, elapsed)| Reverse(*elapsed));
    let named = work.iter().take(NAMED_MAX);
    let named = named.map(|(name, elapsed)| format!("{name} {} ms", elapsed.as_millis()));
    named.collect::<Vec<_>>().join(", ")
}
