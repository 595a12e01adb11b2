/** Shows screens, notices and questions. Text is only ever set with `textContent`. */

/** @type {{controller: AbortController, result: Promise<unknown>} | null} */
let running = null;

/**
 * @param {string} selector
 * @param {ParentNode} [parent]
 * @returns {HTMLElement}
 */
export function find(selector, parent = document) {
  const found = parent.querySelector(selector);
  if (!(found instanceof HTMLElement)) throw new Error(`the page has no ${selector}`);
  return found;
}

/**
 * Shows one screen. The focus moves to its title, so that a screen reader announces it.
 *
 * @param {string} id
 * @param {string} [notice]
 */
export function show(id, notice = "") {
  for (const section of document.querySelectorAll("section")) section.hidden = section.id !== id;
  for (const form of document.forms) form.reset();
  tell(notice);
  find("#screens").inert = false;
  find(`#${id} h1`).focus();
}

/**
 * Hides each part of the page whose `data-when`, such as "password !locked", does not hold.
 *
 * @param {Record<string, boolean>} facts
 */
export function showOnly(facts) {
  for (const part of document.querySelectorAll("[data-when]")) {
    const words = part.getAttribute("data-when")?.split(" ") ?? [];
    const holds = words.every((word) => facts[word.replace("!", "")] !== word.startsWith("!"));
    part.toggleAttribute("hidden", !holds);
  }
}

/**
 * Shows a notice in place of any problem.
 *
 * @param {string} notice
 */
export function tell(notice) {
  find("#notice").textContent = notice;
  find("#problem").textContent = "";
  for (const field of document.querySelectorAll("[aria-invalid]")) {
    field.removeAttribute("aria-invalid");
    field.removeAttribute("aria-describedby");
  }
}

/**
 * Shows a problem directly below a field or a button, or else at the bottom of the phone.
 *
 * @param {string} text
 * @param {HTMLElement} [control]
 */
export function complain(text, control) {
  tell("");
  const problem = find("#problem");
  if (control?.closest(".content")) (control.closest(".field, .list") ?? control).after(problem);
  else find("#notices").prepend(problem);
  problem.textContent = text;
  problem.scrollIntoView({ block: "nearest" });
  if (control?.closest(".field")) {
    control.setAttribute("aria-invalid", "true");
    control.setAttribute("aria-describedby", problem.id);
    control.focus();
  }
}

/** Lets the user see each password. The keyboard must not correct it while it is visible. */
export function addRevealButtons() {
  for (const input of document.querySelectorAll("input")) {
    if (input.type !== "password") continue;
    input.setAttribute("autocapitalize", "none");
    input.setAttribute("autocorrect", "off");
    input.setAttribute("spellcheck", "false");
    const button = Object.assign(document.createElement("button"), { type: "button" });
    /** @param {boolean} isVisible */
    const reveal = (isVisible) => {
      input.type = isVisible ? "text" : "password";
      button.textContent = isVisible ? "Hide" : "Show";
    };
    reveal(false);
    button.onclick = () => reveal(input.type === "password");
    input.form?.addEventListener("reset", () => reveal(false));
    input.closest(".field")?.append(button);
  }
}

/**
 * Blocks the phone's screen during some work, which the user can cancel.
 *
 * @template Result
 * @param {string} notice
 * @param {(signal: AbortSignal) => Promise<Result>} work
 */
export async function busy(notice, work) {
  const focused = document.activeElement;
  const controller = new AbortController();
  tell(notice);
  find("#screens").inert = true;
  find("#cancel").hidden = false;
  find("#cancel").focus();
  try {
    const result = work(controller.signal);
    running = { controller, result };
    return await result;
  } finally {
    running = null;
    tell("");
    find("#screens").inert = false;
    find("#cancel").hidden = true;
    if (focused instanceof HTMLElement) focused.focus();
  }
}

/** Cancels the work of `busy`, if there is any, and waits until it has ended. */
export async function cancel() {
  running?.controller.abort();
  await Promise.allSettled([running?.result]);
}

/**
 * Asks before something is destroyed.
 *
 * @param {{title: string, text: string, yes: string}} question
 * @returns {Promise<boolean>}
 */
export function ask(question) {
  const dialog = /** @type {HTMLDialogElement} */ (find("#question"));
  for (const [part, text] of Object.entries(question)) find(`#question-${part}`).textContent = text;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => resolve(dialog.returnValue === "yes");
  });
}
