/* Sans-I/O WebSocket framing (RFC 6455) for clients and servers. The reader reassembles
 * fragmented messages; the caller responds to control frames. An idle reader holds no memory.
 *
 * Invalid input produces one of the close codes of section 7.4.1:
 *
 *   1002  reserved bit or opcode, incorrect masking, invalid control frame, non-minimal length
 *   1007  text that is not UTF-8
 *   1009  message larger than message_max (detected before it is buffered) */
#ifndef QUIPU_BASE_PROTO_WSFRAME_H
#define QUIPU_BASE_PROTO_WSFRAME_H

#include "base/buf.h"
#include "base/codec/utf8.h"

enum ws_op { WS_CONT = 0, WS_TEXT = 1, WS_BINARY = 2, WS_CLOSE = 8, WS_PING = 9, WS_PONG = 10 };
#define WS_HEADER_MAX 14
#define WS_CONTROL_MAX 125

struct ws_reader {
	bool masked;	      /* True on the server, where incoming frames must be masked. */
	uint32_t message_max; /* Maximum size of a reassembled message, in bytes. */
	struct buf part;      /* A partially received frame. */
	struct buf message;   /* The fragments received so far. */
	struct utf8 utf8;
	uint8_t op;  /* Opcode of the fragmented message in progress, or 0. */
	bool closed; /* A close frame or an error was seen; input is discarded. */
};

struct ws_message {
	enum ws_op op;	  /* Never WS_CONT. */
	const uint8_t *p; /* Payload or close reason; valid until the next ws_read(). */
	size_t n;
	unsigned code; /* For WS_CLOSE: the close code, or 1005 if absent. */
};

void ws_reader_init(struct ws_reader *r, bool server, uint32_t message_max);
void ws_reader_release(struct ws_reader *r);

/* Consumes input, advancing *p and reducing *n. The input may be unmasked in place. Returns:
 *    1  *m holds a message; call again for the remaining input
 *    0  all input was consumed without completing a message
 *   -1  protocol error; close the connection with *code and *reason */
int ws_read(struct ws_reader *r, uint8_t **p, size_t *n, struct ws_message *m, unsigned *code,
	    const char **reason);

/* Build an unmasked (server) frame in place: call ws_begin(), append the payload to `out`, then
 * pass the returned offset to ws_end(). The payload is moved unless the header takes exactly 4
 * bytes. */
size_t ws_begin(struct buf *out);
void ws_end(struct buf *out, size_t at, enum ws_op op);

/* Appends a complete frame. `mask` is NULL on the server and 4 random bytes on the client. */
void ws_frame(struct buf *out, enum ws_op op, const void *p, size_t n, const uint8_t mask[4]);

/* Appends a close frame. `reason` may be NULL, and is truncated to fit. */
void ws_close_frame(struct buf *out, unsigned code, const char *reason, const uint8_t mask[4]);

/* Computes the NUL-terminated Sec-WebSocket-Accept value for a key (RFC 6455, section 4.2.2). */
void ws_accept(const char *key, size_t n, char out[29]);

#endif
