// The error type thrown by this package. `code` is one of:
//
//   malformed  the input is invalid or exceeds a limit
//   signature  a signature is invalid
//   identity   a key differs from the expected one, such as that in the device list
//   suite      the cipher suite is not allowed with this peer
//   prekey     a required prekey is missing
//   replay     the key exchange was already accepted
//   session    no usable session or sender key exists
//   mac        authentication failed
//   duplicate  the message key was already used or evicted
//   jump       the message skips too many message keys
//   version    the format requires a newer client
//   proof      a key transparency proof is invalid, or contradicts an earlier one
//   stale      the key log's tree head is too old, or shorter than the pinned one
//   refused    the server permanently rejected a transfer

export class E2eeError extends Error {
  constructor(code, message) {
    super(message);
    this.name = 'E2eeError';
    this.code = code;
  }
}

export function fail(code, message) {
  throw new E2eeError(code, message);
}
