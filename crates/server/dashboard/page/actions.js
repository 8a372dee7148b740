// What an operator can do. An action keeps the token that was shown when its dialog opened.

import { ignore, lockPath, pathSegment, post } from "./api.js";
import { actionButton } from "./dialog.js";
import { element } from "./dom.js";
import { formatClient, formatCount } from "./format.js";

/** @import { Action, ActionResult } from "./dialog.js" */
/** @import { Content, Holder, Info, Job, Lock, Session } from "./types.js" */

/** Locks that the dialog for a session names. */
const NAMES_SHOWN_MAX = 3;

/** @param {Info} info */
export function isOperator(info) {
  return info.key.roles.includes("operator");
}

/** @param {Lock} lock @param {Holder} holder @param {Content} warning */
export function holderActions(lock, holder, warning) {
  return [
    actionButton({ ...recall(lock, holder), warning }),
    " ",
    actionButton({ ...breakGrant(lock, holder), warning }),
  ];
}

/** Nothing while the job runs, or may run. @param {Lock} job */
export function allowRunAction({ name, holders, opens_in }) {
  if (holders.length > 0 || opens_in === 0) return undefined;
  return actionButton({
    verb: "Allow it to run again",
    title: `Allow ${name} to run again?`,
    subject: name,
    effect: "This does not start the job. The next client that tries runs it, even if the last run has finished.",
    isDestructive: false,
    async run({ reason }) {
      /** @type {{ opened?: boolean } | undefined} */
      const answer = await post(`${lockPath(name)}/break`, { delay: true, reason }).catch(ignore(409));
      if (!answer) return ["warning", `Nothing was changed: ${name} is running.`];
      if (!answer.opened) return ["warning", `Nothing was changed: ${name} was already allowed to run.`];
      return ["good", `${name} can run again.`];
    },
  });
}

/** Nothing while the job runs, or may run. @param {Job} job */
export function rerunAction({ name, runs: [last], due_in, rerun_allowed }) {
  if (last?.outcome === "running" || due_in === 0 || rerun_allowed) return undefined;
  const verb = last ? "Allow a rerun" : "Allow a run";
  return actionButton({
    verb,
    title: `${verb} of ${name}?`,
    subject: name,
    effect:
      "If “tenure schedule” runs this job, it starts it at once. Otherwise the next client that tries runs it. The next scheduled run does not move.",
    isDestructive: false,
    async run({ reason }) {
      /** @type {{ allowed: boolean } | undefined} */
      const answer = await post(`v1/jobs/${pathSegment(name)}/rerun`, { token: last?.token ?? 0, reason }).catch(
        ignore(409),
      );
      if (!answer?.allowed) return ["warning", `Nothing was changed: another run of ${name} has begun since.`];
      return ["good", `${name} can run now.`];
    },
  });
}

/** @param {Session} session */
export function sessionActions({ id, note, grants, grant_count, wait_count, rows }) {
  const held = formatCount(grant_count, "lock");
  const names = grants.slice(0, NAMES_SHOWN_MAX).map((grant) => grant.name);
  const list = names.length > 0 ? ` (${names.join(", ")}${grant_count > names.length ? ", …" : ""})` : "";
  return actionButton({
    verb: "End session",
    title: `End session ${id}?`,
    subject: note ? `${note} (${id})` : id,
    effect: `The session loses all that it has, now ${held}${list}, ${formatCount(wait_count, "wait")} and ${formatCount(rows, "ephemeral row")}. Its client can keep writing until it notices, except where its tokens are checked.`,
    isDestructive: true,
    async run({ reason }) {
      /** @type {{ released: number } | undefined} */
      const ended = await post(`v1/sessions/${id}/end`, { reason }).catch(ignore(404, 410));
      if (!ended) return ["warning", `Nothing was changed: session ${id} had already ended.`];
      return ["good", `Session ${id} has ended: ${formatCount(ended.released, "lock")} released.`];
    },
  });
}

/** @param {Lock} lock @param {Holder} holder @returns {Action} */
function recall({ name }, holder) {
  return {
    verb: "Recall",
    title: `Recall ${name}?`,
    subject: describeGrant(holder),
    effect: "The server asks this holder to release the lock. The holder decides: the grant does not end by itself.",
    isDestructive: false,
    fields: element(
      "label",
      {},
      "Release within (such as 30s or 5m)",
      element("input", { name: "within", value: "30s", required: "" }),
    ),
    async run({ reason, within }) {
      const request = { token: holder.token, reason, within: shortenUnit(within) };
      /** @type {{ asked: number }} */
      const { asked } = await post(`${lockPath(name)}/recall`, request);
      return asked > 0 ? ["good", `The holder was asked to release ${name}.`] : tooLate(name, holder);
    },
  };
}

/** @param {Lock} lock @param {Holder} holder @returns {Action} */
function breakGrant({ name }, holder) {
  return {
    verb: "Break",
    title: `Break ${name}?`,
    subject: describeGrant(holder),
    effect:
      "This holder loses the lock at once, and any others from the same request. It can keep writing until it notices, except where its token is checked. A later holder is not affected.",
    isDestructive: true,
    async run({ reason }) {
      /** @type {{ broken: number, next_granted: boolean } | undefined} */
      const answer = await post(`${lockPath(name)}/break`, { token: holder.token, reason }).catch(ignore(409));
      if (!answer?.broken) return tooLate(name, holder);
      return ["good", `The grant was broken.${answer.next_granted ? ` The next waiter now holds ${name}.` : ""}`];
    },
  };
}

/** Changes "5 min" or "2 hours" to what the server reads: "5m", "2h". @param {string} duration */
function shortenUnit(duration) {
  const unit = /\s*(s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?)$/;
  return duration.toLowerCase().replace(unit, (word) => word.trim().charAt(0));
}

/** @param {Holder} holder */
function describeGrant(holder) {
  return `${formatClient(holder)} (token\u00a0${holder.token})`;
}

/** @param {string} name @param {Holder} holder @returns {ActionResult} */
function tooLate(name, holder) {
  return ["warning", `Nothing was changed: the grant of ${name} with token ${holder.token} had already ended.`];
}
