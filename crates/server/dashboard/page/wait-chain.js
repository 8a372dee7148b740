// Finds what the holders of a lock wait for, and what the holders of those locks wait for.

import { ignore, listLocks, readLock, readSession } from "./api.js";

/** @import { Holder, Lock } from "./types.js" */

/**
 * A lock in the chain. `isRepeated`: its holders are further up. `isOtherTask`: the waiter is not the previous holder
 * itself, but another owner in its session.
 * @typedef {{ lock: Lock, holders: ChainHolder[], isRepeated: boolean, isOtherTask: boolean }} ChainLock
 */
/**
 * `isComplete`: all locks that it can wait for were read.
 * @typedef {{ holder: Holder, waits: ChainLock[], isComplete: boolean }} ChainHolder
 */

/** Holders of one lock that are followed. */
const HOLDERS_MAX = 5;
/** Locks that are read for one chain. */
const LOCKS_MAX = 30;
/** The owner that the server generates for a single request without a session. */
const SINGLE_USE_OWNER = /^(o-\d+|doubledutch-\w+)$/;

/** @param {Lock} lock */
export function findWaitChain(lock) {
  return new ChainSearch(lock).followLock(lock);
}

class ChainSearch {
  /** @type {Set<string>} */
  #followed = new Set();
  /** @type {Map<string, Lock>} */
  #locks;
  /** @type {Lock[] | undefined} */
  #waitedLocks;

  /** @param {Lock} first */
  constructor(first) {
    this.#locks = new Map([[first.name, first]]);
  }

  /** @param {Lock} lock @returns {Promise<ChainLock>} */
  async followLock(lock) {
    const isRepeated = this.#followed.has(lock.name);
    this.#followed.add(lock.name);
    const holders = [];
    for (const holder of isRepeated ? [] : lock.holders.slice(0, HOLDERS_MAX)) {
      holders.push(await this.#followHolder(holder));
    }
    return { lock, holders, isRepeated, isOtherTask: false };
  }

  /** @param {Holder} holder @returns {Promise<ChainHolder>} */
  async #followHolder(holder) {
    const waits = [];
    for (const name of new Set(await this.#listCandidates(holder))) {
      const lock = await this.#read(name);
      if (!lock) return { holder, waits, isComplete: false };
      const ofSession = lock.queue.filter((waiter) => waiter.session === holder.session);
      const isOtherTask = !ofSession.some((waiter) => waiter.owner === holder.owner);
      // Tasks of one program often wait for each other's locks. That does not delay the holder.
      const isHeldBySession = lock.holders.some(({ session }) => session === holder.session);
      if (isOtherTask && (!holder.session || isHeldBySession)) continue;
      waits.push({ ...(await this.followLock(lock)), isOtherTask });
    }
    return { holder, waits, isComplete: true };
  }

  /** The names of the locks that a holder can be waiting for. @param {Holder} holder */
  async #listCandidates({ session, owner }) {
    // The session can have ended since the lock was read. A key with prefixes then gets 403.
    if (session) return (await readSession(session).catch(ignore(403, 404)))?.waits ?? [];
    if (SINGLE_USE_OWNER.test(owner)) return [];
    this.#waitedLocks ??= (await listLocks({ state: "waited", limit: LOCKS_MAX + 1 })).locks;
    return this.#waitedLocks.map((lock) => lock.name);
  }

  /** `undefined` above `LOCKS_MAX`. @param {string} name */
  async #read(name) {
    if (!this.#locks.has(name) && this.#locks.size < LOCKS_MAX) this.#locks.set(name, await readLock(name));
    return this.#locks.get(name);
  }
}
