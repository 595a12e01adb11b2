/** Connects the screens of the messenger to its backups. */

import * as backups from "./backups.js";
import { watchDataCenters } from "./data-centers.js";
import * as phone from "./phone.js";
import { ask, busy, cancel, find, show, tell } from "./screen.js";
import { fromBase64, request } from "./server.js";

/**
 * Shows a screen with the present chat and backup. A phone without the backup's key must restore.
 *
 * @param {string} screen
 * @param {string} [notice]
 */
async function go(screen, notice) {
  const { backup, hasKey } = await backups.look();
  find("#backup-off").hidden = hasKey;
  find("#backup-on").hidden = !hasKey;
  if (backup !== null) {
    const time = new Date(backup.savedAt).toLocaleTimeString();
    const facts = `${time} · ${fromBase64(backup.file).length} bytes`;
    find("#last-backup").textContent = `Last backup: ${facts}`;
    find("#found-backup").textContent = `Encrypted backup: ${facts}`;
    for (const part of document.querySelectorAll("[data-protection]")) {
      part.toggleAttribute("hidden", part.getAttribute("data-protection") !== backup.protection);
    }
    const hasPasskey = backup.passkey !== null;
    find("#has-passkey").hidden = find("#with-passkey").hidden = !hasPasskey;
    find("#add-passkey").hidden = hasPasskey || !(await backups.passkeysAvailable());
  }
  find("#messages").replaceChildren(...phone.read().messages.map(bubble));
  const told = [notice, ...backups.takeWarnings()].filter(Boolean).join(" ");
  show(backup !== null && !hasKey ? "restore" : screen, told);
  find("#messages").lastElementChild?.scrollIntoView({ block: "nearest" });
}

/** @param {string} text */
function bubble(text) {
  return Object.assign(document.createElement("li"), { textContent: text, dir: "auto" });
}

/** @param {unknown} error */
function report(error) {
  const cancelled = error instanceof DOMException && error.name === "AbortError";
  tell(cancelled ? { notice: "Cancelled." } : { problem: backups.explain(error) });
}

/**
 * @param {string} selector
 * @param {() => Promise<void>} action
 */
function onClick(selector, action) {
  find(selector).onclick = () => action().catch(report);
}

/**
 * @param {string} selector
 * @param {(field: (name: string) => string) => Promise<void>} action
 */
function onSubmit(selector, action) {
  const form = /** @type {HTMLFormElement} */ (find(selector));
  form.onsubmit = (event) => {
    event.preventDefault();
    const fields = new FormData(form);
    action((name) => String(fields.get(name))).catch(report);
  };
}

/** @param {string} password */
async function turnOnWithPassword(password) {
  /** @param {"nothing" | "any"} replace */
  const turnOn = (replace) =>
    busy("Storing your key in the vault…", (signal) =>
      backups.turnOnWithPassword(password, { signal, replace }),
    );
  try {
    await turnOn("nothing");
  } catch (error) {
    if (!(error instanceof backups.AlreadyRegisteredError)) throw error;
    const text = "The vault already keeps a key for you. Backups under that key will be lost.";
    if (!(await ask({ title: "Replace the key?", text, yes: "Replace" }))) return;
    await turnOn("any");
  }
  await go("settings", "Your chat is backed up.");
}

/** @param {Parameters<typeof backups.restore>[0]} way */
async function restore(way) {
  await busy("Getting your key…", (signal) => backups.restore(way, signal));
  await go("chat", "Your messages are back.");
}

async function turnOff() {
  const text = "The backup and its key are deleted for ever.";
  if (!(await ask({ title: "Delete the backup?", text, yes: "Delete" }))) return;
  await busy("Deleting…", backups.turnOff);
  await go("settings", "The backup is deleted.");
}

onSubmit("#composer", async (field) => {
  phone.write({ messages: [...phone.read().messages, field("text")] });
  const sent = bubble(field("text"));
  find("#messages").append(sent);
  sent.scrollIntoView({ block: "nearest" });
  /** @type {HTMLFormElement} */ (find("#composer")).reset();
  tell({});
});

onSubmit("#new-password form", async (field) => {
  if (field("password") !== field("repeated")) throw new Error("The two passwords differ.");
  await turnOnWithPassword(field("password"));
});

onClick("#choose-digits", async () => {
  find("#shown-digits").textContent = await backups.newDigits();
  await go("new-digits");
});

onClick("#copy-digits", async () => {
  await navigator.clipboard.writeText(find("#shown-digits").textContent ?? "");
  tell({ notice: "The digits are copied." });
});

onSubmit("#new-digits form", async () => {
  await backups.turnOnWithDigits(find("#shown-digits").textContent ?? "");
  find("#shown-digits").textContent = "";
  await go("settings", "Your chat is backed up.");
});

onClick("#back-up", async () => {
  await backups.backUp();
  await go("settings", "Your chat is backed up.");
});

onClick("#add-passkey", async () => {
  let warning = "";
  await busy("Waiting for your passkey…", async (signal) => {
    const isSynced = await backups.addPasskey(signal);
    if (!isSynced) warning = " It is not synced, so it would be lost with its device.";
  });
  await go("settings", `The passkey is added.${warning}`);
});

onSubmit("#with-password", (field) => restore({ password: field("password") }));
onSubmit("#with-digits", (field) => restore({ digits: field("digits") }));
onClick("#with-passkey", () => restore("passkey"));
onClick("#turn-off", turnOff);
onClick("#start-over", turnOff);

onClick("#lose-phone", async () => {
  await cancel();
  await phone.lose();
  await go("chat", "The old phone is gone. This one has no messages and no key.");
});

find("#cancel").onclick = cancel;
for (const button of document.querySelectorAll("[data-show]")) {
  button.addEventListener("click", () => go(button.getAttribute("data-show") ?? "").catch(report));
}

watchDataCenters();
try {
  await phone.switchOn((await request("GET", "/connection.json")).cluster_id);
  await go("chat");
} catch (error) {
  report(error);
}
