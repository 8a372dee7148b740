// Creates and updates elements. Strings always become text, never markup.

/** @import { Content } from "./types.js" */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | undefined>} attributes
 * @param {Content[]} content
 */
export function element(tag, attributes, ...content) {
  return fill(document.createElement(tag), attributes, content);
}

/**
 * @template {keyof SVGElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string | undefined>} attributes
 * @param {Content[]} content
 */
export function svgElement(tag, attributes, ...content) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, content);
}

/** @param {string} id of an element in `index.html` */
export function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * Changes only what differs, so that the focus, selected text and the position of a screen reader stay.
 * Siblings are matched by `data-key`, or else by their order.
 * @param {Element} parent
 * @param {Content} content
 */
export function update(parent, content) {
  const focused = document.activeElement;
  updateChildren(parent, toNodes(content));
  // An element loses the focus when it is moved.
  if (isElement(focused) && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * @template {Element} Created
 * @param {Created} created
 * @param {Record<string, string | undefined>} attributes
 * @param {Content} content
 */
function fill(created, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined) created.setAttribute(name, value);
  }
  created.append(...toNodes(content));
  return created;
}

/** @param {Node | null} node */
function isElement(node) {
  return node instanceof HTMLElement || node instanceof SVGElement;
}

/** @param {Content} content @returns {Node[]} */
function toNodes(content) {
  if (Array.isArray(content)) return content.flatMap(toNodes);
  if (!content) return [];
  return [typeof content === "string" ? new Text(content) : content];
}

/** @param {Node} parent @param {Node[]} children */
function updateChildren(parent, children) {
  const present = byKey([...parent.childNodes]);
  const wanted = byKey(children);
  for (const [key, node] of present) {
    if (!wanted.has(key)) parent.removeChild(node);
  }
  let next = parent.firstChild;
  for (const [key, node] of wanted) {
    const kept = present.get(key);
    if (kept) updateNode(kept, node);
    if (kept === next) next = kept.nextSibling;
    else parent.insertBefore(kept ?? node, next);
  }
}

/** @param {Node[]} nodes */
function byKey(nodes) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  return new Map(
    nodes.map((node) => {
      const key = `${node.nodeName} ${isElement(node) ? node.dataset.key : ""}`;
      counts.set(key, (counts.get(key) ?? 0) + 1);
      return [`${counts.get(key)} ${key}`, node];
    }),
  );
}

/** @param {Node} kept @param {Node} wanted */
function updateNode(kept, wanted) {
  if (kept === wanted) return;
  if (!(isElement(kept) && isElement(wanted))) {
    if (kept.nodeValue !== wanted.nodeValue) kept.nodeValue = wanted.nodeValue;
    return;
  }
  for (const name of kept.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) kept.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (kept.getAttribute(name) !== value) kept.setAttribute(name, value);
  }
  kept.onclick = wanted.onclick;
  updateChildren(kept, [...wanted.childNodes]);
}
