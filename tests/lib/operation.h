/* Shorthands for tests that build operations and decode their results (services/operation.h). */
#ifndef QUIPU_TESTS_LIB_OPERATION_H
#define QUIPU_TESTS_LIB_OPERATION_H

#include "base/assert.h"
#include "services/account/account.h"

/* A struct fsm_result. If it belongs to a send, `send` stays valid when `data` no longer is. */
struct result {
	int status;
	const uint8_t *data;
	size_t len;
	struct send_result send;
};

static inline struct result result_of(const struct fsm_result *r)
{
	return (struct result){ r->status, r->data, r->len, send_result_decode(0, r) };
}

/* Like result_of(), but copies the data, which stays valid until the next call. */
static inline struct result result_kept(const struct fsm_result *r)
{
	static struct buf data;

	buf_clear(&data);
	buf_put(&data, r->data, r->len);
	return result_of(&(struct fsm_result){ r->status, data.data, data.len });
}

static inline void result_encode(struct buf *out, const struct result *r)
{
	fsm_result_encode(out, &(struct fsm_result){ r->status, r->data, r->len });
}

/* Encodes a system command, which stays valid while the next 63 are encoded. */
static inline struct cmd encode_system(struct system_cmd c)
{
	static struct buf buffers[64];
	static unsigned next;

	buf_clear(&buffers[++next % 64]);
	return system_command(&c, &buffers[next % 64]);
}
#define SYSTEM_CMD(kind, ...) \
	encode_system((struct system_cmd){ .type = SYSTEM_CMD_##kind, __VA_ARGS__ })

/* Encodes a call. The command stays valid while the next 63 are encoded. */
static inline struct cmd encode_call(struct op_call call)
{
	static struct buf buffers[64];
	static unsigned next;

	buf_clear(&buffers[++next % 64]);
	return operation_cmd(call, &buffers[next % 64]);
}

static inline void *decode_response(const struct operation *op, struct result result, void *out)
{
	operation_response(op, 0, &(struct fsm_result){ result.status, result.data, result.len },
			   out);
	AN(*(int *)out == result.status);
	return out;
}

/* Returns the request in `c`, or NULL if `c` is not a valid `op`. The next call overwrites it. */
static inline const void *decode_request(const struct operation *op, const struct cmd *c)
{
	static union schema_storage request;
	struct schema_reader reader = { .in = cursor_of(c->bytes, c->bytes_len) };

	if (cursor_u8(&reader.in) != CMD_OPERATION || cursor_varint(&reader.in) != op->number)
		return NULL;
	return schema_read_all(&reader, op->request(), &request) ? NULL : &request;
}

/* The struct cmd for operation `name`. The other arguments initialize its request. */
#define OP_CMD(name, ...) encode_call(name(&(struct name##_request){ __VA_ARGS__ }, NULL))
/* Like OP_CMD(), but replaces the contents of `out`, into which the command points. */
#define OP_CMD_IN(out, name, ...) \
	(buf_clear(out), operation_cmd(name(&(struct name##_request){ __VA_ARGS__ }, NULL), out))
#define REQUEST_OF(name, cmd) ((const struct name##_request *)decode_request(&name##_op, cmd))
#define RESPONSE_OF(name, result)                                       \
	(*(struct name##_response *)decode_response(&name##_op, result, \
						    &(struct name##_response){ 0 }))

/* Initializes an array of n equal bytes. */
#define REPEAT(n, byte) { [0 ...(n) - 1] = (uint8_t)(byte) }
/* These list the first bytes at `p`, as the initializers of an array. */
#define BYTES_4(p) (p)[0], (p)[1], (p)[2], (p)[3]
#define BYTES_16(p) BYTES_4(p), BYTES_4((p) + 4), BYTES_4((p) + 8), BYTES_4((p) + 12)
#define BYTES_32(p) BYTES_16(p), BYTES_16((p) + 16)

#endif
