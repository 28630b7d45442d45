// Sends a dialog's transaction, and finds out its outcome if the response is lost.
//
// The request is repeated with its Idempotency-Key, so the cluster applies it only once, and
// responds with the original result.

import { ApiError, requestJson } from "../lib/api.js";
import { percentEncode } from "../lib/bytes.js";
import { patch } from "../lib/dom.js";
import { IN_DOUBT } from "../lib/effects.js";
import { sentence } from "../lib/format.js";
import { sleep } from "../lib/schedule.js";
import { notice } from "./display.js";
import { toast } from "./toast.js";
import { explainFailure } from "./writing.js";

const RETRY_MS = 2000;
const MAX_RETRIES = 15; // even if each times out, they end before the cluster forgets the key
const GIVEN_UP = `${IN_DOUBT}. The History view shows whether it was.`;

/** Return the response of /txn. While the outcome is unknown, the element `status` says so. */
export async function transact(json, message, status, unlessCancelled) {
  const id = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const headers = { "X-Message": percentEncode(message), "Idempotency-Key": id };
  for (let retries = 0; retries <= MAX_RETRIES; retries++) {
    try {
      const response = await requestJson("POST", "/txn", { json, headers });
      patch(status);
      return response;
    } catch (error) {
      // The rejection of a retry says nothing about the first attempt.
      const isUnknown = error instanceof ApiError && (retries > 0 || error.effect !== "none");
      if (!isUnknown) throw explainFailure(error);
      const reason = sentence(error.problem.reason ?? error.message);
      patch(status, notice("warn", `${reason} ${IN_DOUBT}. Sending it again to find out…`));
      status.scrollIntoView({ block: "nearest" });
    }
    await unlessCancelled(sleep(RETRY_MS)).catch((abort) => {
      patch(status);
      toast(GIVEN_UP, { tone: "bad" });
      throw abort;
    });
  }
  patch(status, notice("bad", GIVEN_UP));
  throw AbortSignal.abort().reason;
}
