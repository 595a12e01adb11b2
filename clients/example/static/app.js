/** The screens of the messenger: what each button does, and what the user must confirm first. */

import * as backups from "./backups.js";
import { watchDataCenters } from "./data-centers.js";
import { bubble, go, onClick, onSubmit, run } from "./navigation.js";
import * as phone from "./phone.js";
import { FieldError, isAnotherKey } from "./problems.js";
import { addRevealButtons, ask, busy, cancel, find, tell } from "./screen.js";
import { request } from "./server.js";

/** Whether the password may be sent. The last guess needs the user's consent. */
async function mayGuess() {
  if ((await busy("Asking the vault…", backups.countGuesses)) !== 1) return true;
  const text = "If this password is wrong, the vault destroys your key. Nobody can undo that.";
  return ask({ title: "Use your last guess?", text, yes: "Use it" });
}

/**
 * Changes the vault's key, and asks first if that may be another phone's.
 *
 * @param {string} notice
 * @param {(change: backups.Change) => Promise<void>} work
 * @returns {Promise<boolean>} False if the user has declined.
 */
async function changeKey(notice, work) {
  try {
    await busy(notice, (signal) => work({ signal, anyKey: false }));
  } catch (error) {
    if (!isAnotherKey(error)) throw error;
    const text = "Another phone may have stored it. Its password will no longer restore a backup.";
    if (!(await ask({ title: "Remove the vault's key?", text, yes: "Remove" }))) return false;
    await busy(notice, (signal) => work({ signal, anyKey: true }));
  }
  return true;
}

/** @param {(name: string) => string} field */
function newPassword(field) {
  if (field("new-password") !== field("repeated")) {
    throw new FieldError("repeated", "The two passwords differ.");
  }
  return field("new-password");
}

// Turn backups on, reset a forgotten password, or switch from the digits to a password

onSubmit("#new-password form", async (field) => {
  const password = newPassword(field);
  const { hasKey } = await backups.look();
  const store = hasKey ? backups.setPassword : backups.turnOnWithPassword;
  if (!(await changeKey("Storing your key…", (change) => store(password, change)))) return;
  await go("settings", hasKey ? "Your new password is set." : "Your chat is backed up.");
});

// Turn backups on with the digits, or switch to them

async function showDigits() {
  find("#shown-digits").textContent = await backups.digitsToSave();
  await go("new-digits");
}

onClick("#choose-digits", showDigits);
onClick("#switch-to-digits", showDigits);

onClick("#copy-digits", async () => {
  await navigator.clipboard.writeText(find("#shown-digits").textContent ?? "");
  tell("The digits are copied.");
});

onSubmit("#confirm-digits form", async (field) => {
  const { hasKey } = await backups.look();
  const typed = field("digits");
  if (hasKey) {
    const notice = "Removing the password…";
    if (!(await changeKey(notice, (change) => backups.switchToDigits(typed, change)))) return;
  } else {
    await backups.turnOnWithDigits(find("#shown-digits").textContent ?? "", typed);
  }
  find("#shown-digits").textContent = "";
  await go("settings", hasKey ? "Your password no longer works." : "Your chat is backed up.");
});

// Restore

/** @param {Parameters<typeof backups.restore>[0]} way */
async function restore(way) {
  await busy("Getting your key…", (signal) => backups.restore(way, signal));
  await go("chat", "Your messages are back.");
}

onSubmit("#with-password", async (field) => {
  if (await mayGuess()) await restore({ password: field("password") });
});
onSubmit("#with-digits", (field) => restore({ digits: field("digits") }));
onClick("#with-passkey", () => restore("passkey"));

// Change the password

onSubmit("#change-password form", async (field) => {
  const password = newPassword(field);
  if (!(await mayGuess())) return;
  const isChanged = await busy("Changing the password…", (signal) =>
    backups.changePassword(field("password"), password, signal),
  );
  const finished = "Your interrupted change is finished. The password that you chose then is set.";
  await go("settings", isChanged ? "Your new password is set." : finished);
});

// Practise the password

onSubmit("#practise form", async (field) => {
  if (!(await busy("Checking…", (signal) => backups.practise(field("password"), signal)))) {
    throw new FieldError("password", "That is not your password. It has cost no guess.");
  }
  await go("settings", "That is your password.");
});

// Turn backups off

function mayDelete() {
  const text = "The backup and its key are deleted. No phone can then restore your messages.";
  return ask({ title: "Delete the backup?", text, yes: "Delete" });
}

onClick("#turn-off", async () => {
  if (!(await mayDelete()) || !(await changeKey("Deleting…", backups.turnOff))) return;
  await go("settings", "The backup is deleted.");
});

onClick("#start-over", async () => {
  if (!(await mayDelete())) return;
  await busy("Deleting…", (signal) => backups.turnOff({ signal, anyKey: true }));
  await go("settings", "The backup is deleted.");
});

// The rest of the messenger

onSubmit("#composer", async (field) => {
  phone.write({ messages: [...phone.read().messages, field("text")] });
  const sent = bubble(field("text"));
  find("#messages").append(sent);
  sent.scrollIntoView({ block: "nearest" });
  /** @type {HTMLFormElement} */ (find("#composer")).reset();
});

onClick("#back-up", async () => {
  await backups.backUp();
  await go("settings", "Your chat is backed up.");
});

onClick("#add-passkey", async () => {
  const isSynced = await busy("Waiting for your passkey…", backups.addPasskey);
  const warning = isSynced ? "" : " It is not synced, so it would be lost with its device.";
  await go("settings", `The passkey is added.${warning}`);
});

onClick("#lose-phone", async () => {
  await cancel();
  await phone.lose();
  await go("chat", "The old phone is gone. This one has no messages and no key.");
});

find("#cancel").onclick = cancel;
for (const button of document.querySelectorAll("button")) {
  const screen = button.dataset.show;
  if (screen) button.onclick = () => run(button, () => go(screen));
}

addRevealButtons();
watchDataCenters();
await run(find("#phone"), async () => {
  await phone.switchOn((await request("GET", "/connection.json")).cluster_id);
  await go("chat");
});
