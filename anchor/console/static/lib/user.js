// Who is logged in, and what that user may do. Views use it to hide what the node would deny.

import { toBytes } from "./bytes.js";

/**
 * @typedef {object} User
 * @property {string|null} name
 * @property {boolean} isSecure Whether the node has authorization: --secure or `auth enable`.
 * @property {object} permissions As in the response of /whoami.
 * @property {boolean} seesState
 * @property {boolean} managesUsers
 * @property {{bytes: Uint8Array, isPrefix: boolean}[]} readable The keys and prefixes it may read.
 * @property {function(string|Uint8Array): boolean} mayRead For one key.
 * @property {function(string|Uint8Array): boolean} mayWrite For one key.
 * @property {function(string|Uint8Array): boolean} mayReadPrefix For all keys below a prefix.
 * @property {function(string|Uint8Array): boolean} mayWritePrefix For all keys below a prefix.
 */

/** Return the `User` for a response of /whoami, or null if a login is needed. */
export function userFrom({ user: name, secure, login_required: needsLogin, permissions }) {
  if (!permissions) return null;
  const isSecure = Boolean(secure || needsLogin);
  const ranges = (grants) => (permissions.admin ? [{ prefix: "" }] : grants).map(toRange);
  const [readable, writable] = [ranges(permissions.read), ranges(permissions.write)];
  return {
    name,
    isSecure,
    permissions,
    seesState: permissions.state || permissions.admin,
    managesUsers: isSecure && permissions.admin && Boolean(name),
    readable,
    mayRead: (key) => covers(readable, toBytes(key), false),
    mayWrite: (key) => covers(writable, toBytes(key), false),
    mayReadPrefix: (prefix) => covers(readable, toBytes(prefix), true),
    mayWritePrefix: (prefix) => covers(writable, toBytes(prefix), true),
  };
}

function toRange({ key, prefix, encoding }) {
  return { bytes: toBytes(prefix ?? key, encoding), isPrefix: prefix !== undefined };
}

function covers(ranges, wanted, asPrefix) {
  return ranges.some(({ bytes, isPrefix }) => {
    const fits = isPrefix || (!asPrefix && bytes.length === wanted.length);
    return fits && bytes.every((byte, index) => byte === wanted[index]);
  });
}
