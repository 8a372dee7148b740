// The dialog that asks for a reason and runs an action.

import { RequestError } from "./api.js";
import { notice } from "./components.js";
import { byId, element, update } from "./dom.js";
import { formatError } from "./format.js";

/** @import { Tone } from "./components.js" */
/** @import { Content } from "./types.js" */
/** @typedef {[tone: Tone, message: string]} ActionResult */
/**
 * @typedef {object} Action
 * @property {string} verb
 * @property {string} title
 * @property {string} subject the affected client or job
 * @property {string} effect
 * @property {Content} [warning]
 * @property {boolean} isDestructive
 * @property {Content} [fields] beside the reason
 * @property {(values: Record<string, string>) => Promise<ActionResult>} run
 */

/** An event of the document. */
export const ACTION_DONE = "actiondone";

/** @param {Action} action */
export function actionButton(action) {
  const attributes = {
    type: "button",
    class: action.isDestructive ? "bad" : undefined,
    "aria-label": `${action.verb}: ${action.subject}`,
  };
  const button = element("button", attributes, `${action.verb}…`);
  button.onclick = () => openDialog(action);
  return button;
}

/** @param {Action} action */
function openDialog(action) {
  const failure = element("p", { class: "bad", role: "alert" });
  const cancel = element("button", { type: "button" }, "Cancel");
  const confirm = element("button", { class: action.isDestructive ? "primary destructive" : "primary" }, action.verb);
  const form = element(
    "form",
    { autocomplete: "off" },
    element("h2", { id: "dialog-title" }, action.title),
    element(
      "div",
      { id: "dialog-effect" },
      notice("plain", action.subject),
      action.warning && notice("warning", action.warning),
      element("p", {}, action.effect),
    ),
    element("label", {}, "Reason (others see it)", element("input", { name: "reason", required: "" })),
    action.fields,
    failure,
    element("div", { class: "buttons" }, cancel, confirm),
  );
  const dialog = element("dialog", { "aria-labelledby": "dialog-title", "aria-describedby": "dialog-effect" }, form);
  cancel.onclick = () => dialog.close();
  dialog.onclose = () => dialog.remove();
  form.onsubmit = async (event) => {
    event.preventDefault();
    const values = Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value).trim()]));
    if (!values.reason) return update(failure, "Enter a reason.");
    confirm.disabled = true;
    try {
      const result = await action.run(values);
      dialog.close();
      showResult(result);
    } catch (error) {
      if (dialog.open) update(failure, describeFailure(error));
      else showResult(["bad", describeFailure(error)]);
      confirm.disabled = false;
    }
  };
  document.body.append(dialog);
  dialog.showModal();
}

/** @param {ActionResult} result */
function showResult(result) {
  update(byId("result"), notice(...result));
  // The button that had the focus is usually removed by the next update.
  byId("title").focus();
  scrollTo(0, 0);
  document.dispatchEvent(new Event(ACTION_DONE));
}

/** @param {unknown} error */
function describeFailure(error) {
  const status = error instanceof RequestError ? error.status : 0;
  const isRejected = (status >= 400 && status < 500) || status === 503;
  return `${formatError(error)} ${isRejected ? "Nothing was changed." : "The outcome is unknown. It is safe to try again."}`;
}
