//! Checks the measurement of passes.

use crate::common::{NoNet, on_shard};
use crate::starvation::thread_cpu_time;
use hadal_env::Env;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// No single task is slow, and the runtime polls the main future several times in between.
#[test]
fn flood_of_short_tasks_is_one_long_pass() {
    const TASK: Duration = Duration::from_micros(50);
    on_shard(async |shard| {
        let env = shard.env(NoNet);
        let passes = Rc::new(RefCell::new(Vec::new()));
        let observed = Rc::clone(&passes);
        env.observe_passes(Box::new(move |cpu, work| {
            observed.borrow_mut().push((cpu, work.to_vec()));
        }));
        for _ in 0..400 {
            env.spawn("flood", async {
                let end = thread_cpu_time() + TASK;
                while thread_cpu_time() < end {}
            });
        }
        while passes.borrow().len() < 2 {
            env.yield_now().await;
        }
        let (cpu, work) = passes.take().into_iter().max().unwrap();
        assert!(cpu >= 300 * TASK, "{cpu:?}");
        assert!(work.iter().any(|(name, _)| *name == "flood"));
    });
}
