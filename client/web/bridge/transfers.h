/* What uploads.c shares with transfers.c.
 *
 * File contents do not pass through JSON. The worker copies each part of a file into the input
 * buffer, calls a method, and copies the result from the output buffer. It encrypts or decrypts
 * one file at a time. */
#ifndef QUIPU_CLIENT_WEB_BRIDGE_TRANSFERS_H
#define QUIPU_CLIENT_WEB_BRIDGE_TRANSFERS_H

#include "client/content/attachment.h"
#include "client/web/bridge/method.h"

#define TRANSFER_CHUNKS 8 /* per call, which keeps the worker responsive */

struct transfer_buffers {
	uint8_t in[TRANSFER_CHUNKS * ATTACHMENT_CHUNK];
	/* One more chunk may be left over from the previous call. */
	uint8_t out[(TRANSFER_CHUNKS + 1) * ATTACHMENT_ENCRYPTED_CHUNK];
};

struct transfer_buffers *transfer_buffers(void);
void transfer_wipe_buffers(void);

/* For a method that builds its JSON result in c->state while it has entered the core. It ends with
 * transfer_leave() instead of core_leave(), and has transfer_result() as its result(). */
int transfer_leave(struct bridge_call *c, int rv);
json_t *transfer_result(struct bridge_call *c);

#endif
