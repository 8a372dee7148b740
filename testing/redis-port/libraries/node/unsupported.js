import { Semaphore } from "redis-semaphore";
import { clients } from "./driver.js";

const semaphore = new Semaphore(clients[0], "job", 5);
await semaphore.acquire();
await semaphore.release();
process.exit();
