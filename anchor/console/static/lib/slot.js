// A region of a view whose content is replaced, which ends the requests of the old content.

/**
 * Return a place for one `part` at a time. If the identity differs from the current one,
 * `fill(identity, open)` aborts the part's signal and sets it to the result of `open(newSignal)`.
 */
export function slot(signal) {
  let [identity, controller] = [null, null];
  return {
    part: null,
    fill(wanted, open) {
      if (wanted === identity) return;
      controller?.abort();
      [identity, controller] = [wanted, new AbortController()];
      this.part = open(AbortSignal.any([signal, controller.signal]));
    },
  };
}
