/* Validation of `send` frames, shared by WebSocket and REST. The shard rejects malformed
 * commands too, but without a reason. */
#ifndef QUIPU_GATEWAY_MESSAGING_SEND_VALIDATION_H
#define QUIPU_GATEWAY_MESSAGING_SEND_VALIDATION_H

#include "base/proto/wire.h"

#include <stdint.h>

/* Returns NULL if the frame is a valid send from `account`, or else a static error message. */
const char *send_validate(const struct wire *w, uint64_t account);

#endif
