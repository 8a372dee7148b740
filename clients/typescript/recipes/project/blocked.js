const { Tenure } = require("tenure");

const sessionTtl = 10_000;

/** Blocks the event loop under a lock, and returns the error of a second acquire. It leaves the client open. */
exports.outlastBlockedLoop = async () => {
  const locks = new Tenure({ sessionTtl });
  const name = `blocked/${process.pid}`;
  await locks.withLock(name, ({ signal }) => {
    // Real time: the session would expire in this time.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, sessionTtl + 500);
    signal.throwIfAborted();
  });
  await locks.lock(name);
  return locks.lock(name, { wait: 0 }).catch((error) => error);
};
