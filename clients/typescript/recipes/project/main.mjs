import { LockHeldError } from "tenure";
import { outlastBlockedLoop } from "./blocked.js";

outlastBlockedLoop().then((error) => {
  console.log(error instanceof LockHeldError && error.name === "LockHeldError" ? "kept" : error);
});
