use std::sync::Arc;

use parking_lot::Mutex;

use super::*;

fn log() -> (Arc<Mutex<Vec<String>>>, impl Fn(&str) + Clone + Send + 'static) {
    let lines = Arc::new(Mutex::new(Vec::new()));
    let out = Arc::clone(&lines);
    (lines, move |line: &str| out.lock().push(format!("{} {line}", world_time().as_millis())))
}

fn lines(of: &Arc<Mutex<Vec<String>>>) -> Vec<String> {
    of.lock().clone()
}

#[test]
fn a_fast_clock_waits_shorter_and_a_paused_process_waits_longer() {
    begin(1);
    let (seen, say) = log();
    let fast = new_process(2000);
    let paused = new_process(1000);
    let one = say.clone();
    let two = say;

    spawn_in(fast, async move {
        sleep(Duration::from_millis(100)).await;
        one("fast");
    });
    spawn_in(paused, async move {
        sleep(Duration::from_millis(100)).await;
        two("paused");
    });

    run(Duration::from_millis(10), || false);
    pause(paused);
    run(Duration::from_millis(500), || false);
    thaw(paused);
    run(Duration::from_millis(600), || false);
    end();
    assert_eq!(lines(&seen), ["50 fast", "500 paused"]);
}

#[test]
fn a_killed_process_does_nothing_more_and_its_waiters_are_told() {
    begin(1);
    let (seen, say) = log();
    let process = new_process(1000);
    let task = spawn_in(process, async {
        sleep(Duration::from_secs(1)).await;
        unreachable!("killed before");
    });

    spawn(async move {
        sleep(Duration::from_millis(10)).await;
        kill(process);
        assert_eq!(task.await, Err::<(), _>(Killed));
        say("told");
    });

    run(Duration::from_secs(2), || false);
    end();
    assert_eq!(lines(&seen), ["10 told"]);
}

#[test]
fn equal_seeds_run_alike_and_others_interleave_otherwise() {
    let order = |seed| {
        begin(seed);
        let (seen, say) = log();
        for name in ["a", "b", "c", "d", "e"] {
            let say = say.clone();
            spawn(async move { say(name) });
        }

        run(Duration::from_secs(1), || false);
        let trace = trace();
        end();
        (lines(&seen), trace)
    };

    assert_eq!(order(3), order(3));
    assert!((0..10).any(|seed| order(seed) != order(3)));
}
