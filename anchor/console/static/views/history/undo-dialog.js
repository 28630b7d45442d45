// Previews the undo of a revision, and carries it out in conditional transactions.

import { checkbox } from "../../components/controls.js";
import { closeDialogs, dialog } from "../../components/dialog.js";
import { diffView } from "../../components/diff.js";
import { badge, command, notice } from "../../components/display.js";
import { transact } from "../../components/outcome.js";
import { errorState, loadingState } from "../../components/states.js";
import { toast } from "../../components/toast.js";
import { messageField } from "../../components/writing.js";
import { reloader } from "../../lib/changes.js";
import { h, patch } from "../../lib/dom.js";
import { nothingWas } from "../../lib/effects.js";
import { formatTime, plural } from "../../lib/format.js";
import { bytesOf, endpointsFlag, shellWord, spell } from "../../lib/keys.js";
import { href } from "../../lib/links.js";
import { isEncrypted } from "../../lib/values.js";
import { MAX_KEYS, checkConflicts, planUndo, valueOf } from "./undo-plan.js";
import { toBatches, toTransaction } from "./undo-plan.js";

const OPEN_DIFFS = 5;
const MAX_NAME_BYTES = 200; // keeps the default message within its limit
const VERBS = { put: "written", delete: "deleted", expire: "expired" };

/** Open the dialog for the keys of a Filter. */
export function openUndo(revision, filter, { user, onUndo }) {
  const closed = new AbortController();
  const { signal } = closed;
  const where = filter.name && ` in ${spell(filter.name.slice(0, MAX_NAME_BYTES))}`;
  const title = `Undo revision ${revision}${where}`;
  const [preview, message] = [h(".stack", loadingState("Checking the keys…")), messageField(title)];
  const status = h(".outcome");
  const states = () => plan.steps.map((step) => step.state).join();
  const revisions = []; // that the undo has written
  let [plan, previewed, total] = [null, null, 0];

  function draw(remark) {
    const obstacle = findObstacle(plan, filter, user);
    const pending = plan.steps.filter((step) => step.state === "pending");
    const conflicts = conflictList(plan);
    const changes = [
      conflicts && checkbox("Undo only the other keys", { required: true }),
      summary(plan, pending),
      plainTextConsent(pending),
      pending.map(stepView),
    ];
    const parts = [remark, conflicts, footnotes(plan), obstacle ?? changes];
    preview.replaceChildren(...parts.flat(2).filter(Boolean));
    submit.textContent = `Change ${plural(pending.length, "key")}`;
    setReady(!obstacle);
    previewed = states();
  }

  function setReady(isReady) {
    submit.hidden = submit.disabled = message.element.hidden = !isReady;
    submit.previousElementSibling.textContent = isReady ? "Cancel" : "Close";
    if (!isReady) submit.previousElementSibling.focus();
  }

  async function undo(unlessCancelled) {
    // A condition cannot see that a key was created and deleted again, but the history can.
    await unlessCancelled(checkConflicts(plan, signal));
    if (states() !== previewed) return showRest(0);
    let [written, result] = [0, null];
    for (const batch of toBatches(plan)) {
      result = await transact(toTransaction(batch), message.read(), status, unlessCancelled)
        .catch((error) => {
          if (written) draw(notice("warn", `The undo stopped after ${plural(written, "key")}.`));
          throw error;
        });
      if (!result.succeeded) {
        await unlessCancelled(checkConflicts(plan, signal));
        return showRest(written);
      }
      revisions.push(result.revision);
      written += result.results.length;
      total += result.results.length;
      for (const step of batch) step.state = "done";
      onUndo();
    }
    const noun = revisions.length > 1 ? "revisions" : "revision";
    toast(`Changed ${plural(total, "key")} at ${noun} ${revisions.join(", ")}`);
    return true;
  }

  function showRest(written) {
    const effect = written ? `it stopped after ${plural(written, "key")}` : nothingWas("written");
    draw(notice("warn", `A key has changed since the undo was previewed, so ${effect}.`));
    return false;
  }

  const body = [preview, message.element, status];
  dialog({ title, body, confirmLabel: "Undo", danger: true, wide: true, action: undo })
    .then(() => closed.abort());
  const submit = preview.closest("form").querySelector("[type=submit]");
  setReady(false);
  const onError = (error) => preview.replaceChildren(errorState(error, loader.now));
  const showProgress = (left) => // The other requests go on after one has failed.
    preview.querySelector(".loading") &&
      patch(preview, loadingState(`Checking the keys… ${plural(left, "key")} left`));
  const loader = reloader(async () => {
    plan = await planUndo(revision, filter.scope, signal, showProgress);
    draw();
  }, { signal, onError });
}

/** Return the explanation of why a plan cannot be carried out, or null if it can. */
function findObstacle({ revision, steps, isTooLarge }, filter, user) {
  if (isTooLarge) {
    const option = filter.name && ` --prefix=${shellWord(filter.name)}`;
    const text = `The console undoes up to ${plural(MAX_KEYS, "key")} and about 20 MiB. ` +
      "This revision is larger, so use the command line:";
    const line = `anchor.pyz undo ${revision}${option} ${endpointsFlag()}`;
    return [notice("info", text), command(line)];
  }
  const pending = steps.filter((step) => step.state === "pending");
  if (!pending.length) {
    const { length } = steps.filter((step) => step.state === "conflict");
    const part = length === steps.length ? "The change" : "That part of the change";
    return [notice("info", length ? `${part} was not undone.` : "There is nothing left to undo.")];
  }
  const denied = pending.find((step) => !user.mayWrite(bytesOf(step.key)));
  return denied ? [notice("bad", `You need write permission for ${spell(denied.key)}.`)] : null;
}

function conflictList({ revision, steps }) {
  const changed = steps.filter((step) => step.state === "conflict");
  const text = `${plural(changed.length, "key")} changed after this revision, and an undo never ` +
    "overwrites a later change. To overwrite one, open its earlier value, and restore that.";
  return changed.length > 0 && [
    notice("bad", text),
    h("ul.history-conflicts", changed.map((step) => conflictView(step, revision))),
  ];
}

function conflictView({ key, before, later: { revision, type, time, author } }, undone) {
  const link = h("a", { href: href("history", { revision }) }, `revision ${revision}`);
  const earlier = href("history", { revision: undone, key: spell(key) });
  return h("li", h("span.mono", spell(key)),
    h("span.muted", `${VERBS[type]} at `, link, time && ` (${formatTime(time)}, by ${author})`),
    before && h("a", { href: earlier, onclick: closeDialogs }, "Earlier value"));
}

function actionOf({ before, after }) {
  return !before ? ["delete", "bad"] : after ? ["update", "info"] : ["create", "good"];
}

function summary(plan, steps) {
  const counts = ["create", "update", "delete"]
    .map((action) => [steps.filter((step) => actionOf(step)[0] === action).length, action])
    .filter(([count]) => count)
    .map(([count, action]) => `${count} to ${action}`);
  const batches = toBatches(plan).length;
  const how = batches > 1 ? `${batches} transactions, one after the other` : "one transaction";
  return h("p", `${plural(steps.length, "key")} in ${how}: ${counts.join(", ")}. ` +
    "The undo is a new change, which can be undone too.");
}

/** Return a warning and a required checkbox if plain text would replace an encrypted value. */
function plainTextConsent(steps) {
  const isExposed = ({ before, after }) =>
    before && !isEncrypted(valueOf(before)) && isEncrypted(valueOf(after));
  const keys = steps.filter(isExposed).map((step) => spell(step.key));
  return keys.length > 0 && [
    notice("bad", `Plain text would replace the encrypted value of ${keys.join(", ")}.`),
    checkbox("Store plain text", { required: true }),
  ];
}

function stepView(step, index) {
  const ontoggle = ({ currentTarget: details }) => {
    if (!details.open || details.childElementCount > 1) return;
    details.append(diffView(valueOf(step.after), valueOf(step.before), ["Now", "After the undo"]));
  };
  return h("details.history-change", { open: index < OPEN_DIFFS, ontoggle },
    h("summary", badge(...actionOf(step)), h("span.mono", spell(step.key)),
      step.after?.ends && h("span.small.muted", "removes its TTL or session")));
}

function footnotes({ steps, skipped, schedules, rollouts, states, isRestricted, isTooLarge }) {
  const done = steps.filter((step) => step.state === "done").length;
  return [
    skipped && !isTooLarge && `Skipped because of a TTL or session: ${plural(skipped, "key")}.`,
    schedules && `Skipped so that no job runs twice: ${plural(schedules, "schedule")}.`,
    rollouts && `Skipped because only hosts write them: ${plural(rollouts, "rollout record")}.`,
    states && `Skipped because they hold the states of instances: ${plural(states, "key")}.`,
    done && `Already back in the earlier state: ${plural(done, "key")}.`,
    isRestricted && "Only the keys that you may read are included; others may have changed too.",
  ].filter(Boolean).map((text) => h("p.small.muted", text));
}
