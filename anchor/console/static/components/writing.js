// What the dialogs that change keys have in common.

import { ApiError } from "../lib/api.js";
import { IN_DOUBT } from "../lib/effects.js";
import { field, input } from "./controls.js";

/** Return an `element` for the message that a write leaves in the history, and `read()`. */
export function messageField(value = "") {
  const control = input({ value, placeholder: "Optional: why are you making this change?" });
  return { element: field("Message", control), read: () => control.value };
}

/** Return the error of a conditional transaction in the terms of a form. */
export function explainFailure(error) {
  if (!(error instanceof ApiError)) return error;
  const reason = error.status === 431 // The message is the only header that a user can enlarge.
    ? "the message is too long"
    : (error.problem.reason ?? error.message).replace(/\bttl is\b/, "the TTL is");
  const details = {
    none: reason,
    unknown: `${reason}. ${IN_DOUBT}; it is safe to try again`,
  };
  const detail = details[error.effect] ?? error.message;
  return new ApiError(error.status, { ...error.problem, detail });
}
