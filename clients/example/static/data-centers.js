/** The panel "Behind the scenes": what each data center says, and a switch to stop it. */

import { complain, find } from "./screen.js";
import { request } from "./server.js";

const POLL_MS = 700;
const MAJORITY = 3;

/**
 * @typedef {object} DataCenter
 * @property {number} id
 * @property {string} name
 * @property {"stopped" | "starting" | "waiting" | "ready"} status
 * @property {{state: string, limit: number, guesses_remaining: number | null} | null} record
 */

/** Keeps the panel up to date. */
export async function watchDataCenters() {
  let summary;
  try {
    /** @type {DataCenter[]} */
    const all = await request("GET", "/demo/data-centers");
    all.forEach(showDataCenter);
    const running = all.filter((each) => each.status !== "stopped").length;
    summary = `${running} of 5 up. ${running < MAJORITY ? "The vault needs 3." : "Any 3 are enough."}`;
  } catch {
    summary = "The example's server does not answer.";
  }
  // A screen reader would repeat a text that is set again.
  if (find("#vault-state").textContent !== summary) find("#vault-state").textContent = summary;
  setTimeout(watchDataCenters, POLL_MS);
}

/** @param {DataCenter} dataCenter */
function showDataCenter({ id, name, status, record }) {
  const button = document.getElementById(`data-center-${id}`) ?? addSwitch(id, name);
  const left = record?.guesses_remaining ?? null;
  let answer = record ? "no key" : status;
  if (record?.state === "locked") answer = "locked";
  else if (left !== null) answer = `${left} left`;

  button.ariaChecked = String(status !== "stopped");
  button.dataset.warn = String(!record || (record.state !== "none" && left !== record.limit));
  button.dataset.lost = String(left === 0);
  find(".answer", button).textContent = answer;
  button.style.setProperty("--left", `${(100 * (left ?? 0)) / (record?.limit ?? 1)}%`);
}

/**
 * @param {number} id
 * @param {string} name
 */
function addSwitch(id, name) {
  const template = /** @type {HTMLTemplateElement} */ (find("#data-center"));
  const button = find("button", document.importNode(template.content, true));
  button.id = `data-center-${id}`;
  find(".name", button).textContent = name;
  button.onclick = () => {
    const running = button.ariaChecked !== "true";
    button.ariaChecked = String(running);
    request("PUT", `/demo/data-centers/${id}`, { running }).catch((error) =>
      complain(error.message),
    );
  };
  find("#data-centers").append(button);
  return button;
}
