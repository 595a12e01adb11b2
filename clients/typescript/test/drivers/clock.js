// Replaces the clock by one that moves only when it is told to. A test of a hang then needs no real
// wait, and a busy machine cannot make a timer fire early.

const timers = new Set();
let now = 0;

performance.now = () => now;

globalThis.setTimeout = (run, ms = 0) => {
  const timer = { run, at: now + ms };
  timers.add(timer);
  return timer;
};

globalThis.clearTimeout = (timer) => timers.delete(timer);

/** The times at which they fire. */
export function pendingTimers() {
  return Array.from(timers, (timer) => timer.at);
}

/** Jumps to the next timer and runs it, if there is one. */
export function jump() {
  const [next] = [...timers].sort((one, other) => one.at - other.at);
  if (!next) return;
  timers.delete(next);
  now = next.at;
  next.run();
}
