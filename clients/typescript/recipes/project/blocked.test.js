const { LockHeldError } = require("tenure");
const { outlastBlockedLoop } = require("./blocked.js");

test("lock outlasts a blocked loop", async () => {
  jest.useFakeTimers();
  expect(await outlastBlockedLoop()).toBeInstanceOf(LockHeldError);
}, 120_000);
