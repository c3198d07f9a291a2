/* Typed operations: the commands and queries that the services declare in their tables.
 *
 *   COMMAND(number, name, feature level, target, roles, flags, REQUEST(fields), RESPONSE(fields))
 *   QUERY(number, name, feature level, target, roles, REQUEST(fields), RESPONSE(fields))
 *
 * A command is replicated, and a query is a linearizable read. Numbers are unique among all tables
 * and are stored in the journal. base/codec/schema.h describes the fields. The target is one of:
 *
 *   KEY(expression)  the shard that owns this key, which is computed from `req`
 *   CALLER           the shard of req->caller; ST_DEVICE_REMOVED unless that device is active
 *   SHARD            the shard that the sender chooses
 *
 * `roles` are the worker roles that may run the operation, such as ROLE_GATEWAY | ROLE_MEDIA, or
 * NODES_ONLY. Name a role only if its own code needs the operation: a stolen worker certificate can
 * run it with any arguments. Nodes may run every operation.
 *
 * Each row yields struct name_request, struct name_response, and the function
 *
 *   struct op_call name(const struct name_request *req,
 *                       void (*cb)(void *arg, const struct name_response *res));
 *
 * whose result is passed to service_start(), or to the router in a gateway. A response is valid
 * during the callback. It begins with `int status`, which is an enum status, or a negative enum
 * err_code if the shard did not respond. A request that is out of range gets ST_BAD_REQUEST. */
#ifndef QUIPU_SERVICES_OPERATION_H
#define QUIPU_SERVICES_OPERATION_H

#include "base/cluster/role.h"
#include "base/codec/schema.h"
#include "services/command.h"

#define TABLE "services/operation.tbl"
#include "base/codec/schema_declare.inc"

struct fsm;

#define NODES_ONLY 0

enum operation_flag {
	/* Rejected when the disks are nearly full. */
	NEEDS_SPACE = 1,
	/* Counts against a write rate of the device instead of the account, so that a stolen device
	 * cannot block the commands that secure the account. */
	DEVICE_PAYS = 2,
	/* Appends no record, which lets a batch hold more of these commands. */
	NO_RECORDS = 4,
};

struct op_context {
	const uint8_t *nonce; /* commands: 16 random bytes, the same on every replica */
	struct buf scratch;   /* starts empty; for bytes to which the response points */
	struct err *err;
};

/* Begins the definition of an operation's handler, without which no program links.
 *
 * `req` is within its declared ranges, and `res` starts as zeros. The handler returns an enum
 * status, or a store error in ctx->err, which stops the replica. The response is sent with any
 * status, and may point into the row that the handler accessed last. */
#define OP_HANDLER(name)                                                                     \
	int name##_handler(struct fsm *m, const struct name##_request *req [[maybe_unused]], \
			   struct name##_response *res [[maybe_unused]],                     \
			   struct op_context *ctx [[maybe_unused]])

struct op_target {
	uint64_t key;		     /* 0 for SHARD */
	const struct caller *caller; /* NULL unless the target is CALLER */
};

/* One row of a table. Its functions restore the types of their arguments. */
struct operation {
	const char *name;
	uint32_t number, level;
	unsigned worker_roles; /* enum role */
	unsigned flags;	       /* enum operation_flag */
	bool is_query;
	const struct schema *(*request)(void), *(*response)(void);
	struct op_target (*target)(const void *req);
	int (*handle)(struct fsm *m, const void *req, void *res, struct op_context *ctx);
	void (*invoke_callback)(void (*cb)(void), void *arg, const void *res);
};

/* An operation with its arguments. */
struct op_call {
	const struct operation *op;
	const void
		*request; /* borrowed until the call has been started; may be NULL without fields */
	void (*cb)(void); /* may be NULL */
};

/* Appends a request as CMD_OPERATION (u8), the number (varint) and the fields. The returned command
 * points into `out`. Its `account` is the target's key. */
struct cmd operation_cmd(struct op_call call, struct buf *out);

/* Fills in the response struct of `op` from the outcome of a request: an error, or else `result`,
 * into which the response then points. Fields of a newer version are ignored. name_decode() is the
 * typed form of this function. Returns the response's status. For a malformed result, that is
 * ERR_FORMAT after a query and ERR_UNKNOWN_OUTCOME after a command. */
int operation_response(const struct operation *op, int err, const struct fsm_result *result,
		       void *response);

/* Passes that response to the call's callback. */
void operation_complete(struct op_call call, void *arg, int err, const struct fsm_result *result);

#endif
