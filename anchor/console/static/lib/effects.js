// What a failed write did, in words. Code decides by the `effect` of an ApiError.

export const IN_DOUBT = "The change may or may not have been made";

/** Return the clause for a write without effect. `verb` names what was not done. */
export function nothingWas(verb) {
  return `nothing was ${verb}`;
}

/** Return the same as a sentence. */
export function nothingSentence(verb) {
  return `Nothing was ${verb}.`;
}
