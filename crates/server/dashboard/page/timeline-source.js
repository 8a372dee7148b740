// Reads timelines. The server scans its stored changes for each one, so they are cached.

import { get, withQuery } from "./api.js";
import { boundedDuration, DEFAULT_DURATION_MS, rangeToQuery } from "./timeline-range.js";
import { parseTimeline } from "./timeline-spans.js";

/** @import { Filter, TimeRange, Timeline } from "./timeline-types.js" */
/** @typedef {{ poll: Poll, subject?: string, result?: Timeline | Error }} Preview */

/** The time between two reads as a multiple of the time that a read took. */
const DELAY_FACTOR = 10;
const PREVIEW_DELAY_MS_MIN = 5000;
/** How long a preview may delay the view that contains it. */
const PREVIEW_WAIT_MS_MAX = 300;

/** By their number of lanes. @type {Map<number, Preview>} */
const previews = new Map();

/** Repeats a read when it is due, and never runs two at once. */
export class Poll {
  #delayMsMin;
  #wanted = "";
  /** @type {{ key: string, result: Promise<Timeline>, dueAt?: number } | undefined} */
  #last;

  /** @param {(timeline: Timeline) => number} delayMsMin */
  constructor(delayMsMin) {
    this.#delayMsMin = delayMsMin;
  }

  /**
   * @param {unknown} subject what is read; another one than before is read at once
   * @param {() => Promise<Timeline>} read
   * @returns {Promise<Timeline | undefined>} nothing if another subject has been requested in the meantime
   */
  async get(subject, read) {
    const key = JSON.stringify(subject);
    this.#wanted = key;
    while (this.#last && this.#last.dueAt === undefined) await this.#last.result.catch(() => {});
    if (key !== this.#wanted) return undefined;
    const isFresh = this.#last?.key === key && performance.now() < (this.#last.dueAt ?? 0);
    if (!isFresh) this.#start(key, read);
    const timeline = await this.#last?.result;
    return key === this.#wanted ? timeline : undefined;
  }

  /** @param {string} key @param {() => Promise<Timeline>} read */
  #start(key, read) {
    const began = performance.now();
    const last = { key, result: read(), dueAt: /** @type {number | undefined} */ (undefined) };
    this.#last = last;
    last.result.then(
      (timeline) => {
        const ended = performance.now();
        last.dueAt = ended + Math.max(this.#delayMsMin(timeline), (ended - began) * DELAY_FACTOR);
      },
      () => {
        last.dueAt = performance.now() + Math.min(performance.now() - began, PREVIEW_DELAY_MS_MIN);
      },
    );
  }
}

/** @param {Filter} filter @param {TimeRange} range @param {number} lanes */
export async function readTimeline({ prefix, name, search }, { to, duration }, lanes) {
  const range = rangeToQuery({ to, duration: boundedDuration(duration) });
  const query = { ...(name ? { name } : { prefix }), search, ...range, limit: String(lanes) };
  return parseTimeline(await get(withQuery("v1/timeline", query)), { to, duration });
}

/**
 * The recent past for a part of another view. A slow read goes on in the background, and a later call returns it.
 * @param {Filter} filter
 * @param {number} lanes
 * @returns {Promise<Timeline | Error | undefined>} nothing before the first response
 */
export async function readPreview({ prefix, name, search }, lanes) {
  const filter = { prefix, name, search };
  const subject = JSON.stringify(filter);
  const preview = previews.get(lanes) ?? { poll: new Poll(() => PREVIEW_DELAY_MS_MIN) };
  previews.set(lanes, preview);
  const isKnown = preview.subject === subject;
  const read = preview.poll
    .get(subject, () => readTimeline(filter, { duration: DEFAULT_DURATION_MS }, lanes))
    .catch((/** @type {Error} */ error) => error)
    .then((result) => result && Object.assign(preview, { subject, result }));
  await Promise.race([read, new Promise((resolve) => setTimeout(resolve, isKnown ? 0 : PREVIEW_WAIT_MS_MAX))]);
  return preview.subject === subject ? preview.result : undefined;
}

export function clearTimelines() {
  previews.clear();
}
