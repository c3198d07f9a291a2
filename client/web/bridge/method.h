/* The interface for the files that implement the web app's libquipu methods and events. Each file
 * defines a struct bridge_module, which is declared below and listed in bridge.c.
 *
 *   static int block(struct bridge_call *c)
 *   {
 *           return quipu_block(c->q, param_id(c, "account"), param_bool(c, "blocked"),
 *                              bridge_op(c));
 *   }
 *   static const struct bridge_method methods[] = {
 *           { "block", "account:id blocked:bool", block, NULL },
 *           { 0 },
 *   };
 *
 * The build derives a method's TypeScript signature from its row. If it has its own result(), add
 * the type of that result to `Results` in app/engine/api.ts. */
#ifndef QUIPU_CLIENT_WEB_BRIDGE_METHOD_H
#define QUIPU_CLIENT_WEB_BRIDGE_METHOD_H

#include "client/api/json.h"
#include "client/runtime/runtime.h" /* runtime_fail(), json_id(), result_alloc() */
#include "client/web/bridge/bridge.h"

/* A call in progress. It is itself a result of the library, so result_alloc(c, size) returns
 * memory that is wiped and freed when the call ends. */
struct bridge_call {
	struct quipu *q;
	json_t *params;
	struct quipu_error error; /* for the last argument of a local call */
	/* Storage for the output arguments of the library. `out` is passed to quipu_free() when the
	 * call ends, and `state` is for result_alloc(). */
	void *out, *state;
	uint64_t value;
	/* The rest is private to bridge.c. */
	uint32_t id;
	const struct bridge_method *method;
	struct quipu_op op;
	bool is_operation;
	struct list link;
};

struct bridge_method {
	const char *name;
	/* The parameters, which are validated before run(): "name:type" if required and "name?type"
	 * if it may be absent or null, separated by spaces. The types are id, string (without NUL),
	 * bool, number, u32, uint (up to 2^53 - 1), bytes (standard base64), any, the arrays ids,
	 * strings, uints and ranges, and those of client/api/json_enums.tbl. */
	const char *params;
	/* Returns QUIPU_OK, or an error that is described by c->error or by bridge_op(c). NULL if
	 * result() does all the work. */
	int (*run)(struct bridge_call *c);
	/* Builds the result after run() and any operation have succeeded. NULL for no result. */
	json_t *(*result)(struct bridge_call *c);
};

/* All members are optional. */
struct bridge_module {
	const struct bridge_method *methods; /* ends with a NULL name */
	void (*on_event)(struct quipu *q, const struct quipu_event *event);
	void (*flush)(struct quipu *q);
	void (*close)(struct quipu *q);
};

extern const struct bridge_module bridge_account, bridge_contacts, bridge_messages, bridge_events;
extern const struct bridge_module bridge_attachments, bridge_backup, bridge_calls;

/* Returns the argument for the one operation that run() may start. The call ends with it. */
struct quipu_op *bridge_op(struct bridge_call *c);

/* Fetches the block list in the background, if the device is online. */
void bridge_refresh_blocks(struct quipu *q);

/* Outputs an event at once. Takes over the object `fields`, and adds `type` to it. */
void bridge_emit(const char *type, json_t *fields);
/* Outputs an event of the library at once. */
void bridge_forward(struct quipu *q, const struct quipu_event *event);

/* ---- Parameters. An absent one is 0, false or NULL. Results last as long as the call. ---- */

uint64_t param_id(struct bridge_call *c, const char *name);
uint64_t param_uint(struct bridge_call *c, const char *name);
uint32_t param_u32(struct bridge_call *c, const char *name);
int param_enum(struct bridge_call *c, const char *name, const char *type);
bool param_bool(struct bridge_call *c, const char *name);
const char *param_string(struct bridge_call *c, const char *name);
const struct quipu_picture *param_bytes(struct bridge_call *c, const char *name);
const uint64_t *param_ids(struct bridge_call *c, const char *name, size_t *n);
const uint64_t *param_uints(struct bridge_call *c, const char *name, size_t *n);
const char *const *param_strings(struct bridge_call *c, const char *name, size_t *n);

/* Returns QUIPU_OK if the parameters are as `declaration` requires; see struct bridge_method. */
int params_validate(struct bridge_call *c, const char *declaration);

#define DRAFT_PARAMS "text:string replyTo?uint ranges?ranges markup?bool"
const struct quipu_draft *param_draft(struct bridge_call *c);

/* ---- Values. Each returns a new reference. ----------------------------------------------- */

/* The types Status and Peer of app/engine/api.ts. */
json_t *json_status(struct quipu *q);
json_t *json_peer(struct quipu *q, uint64_t id, bool with_picture);

/* Implementations of result(): c->out as a string, and c->value as an ID. */
json_t *bridge_out_string(struct bridge_call *c);
json_t *bridge_value_id(struct bridge_call *c);
/* Likewise, bridge_out_TYPE() converts a struct at c->out. */
#define X(type, c_struct, fields)                                      \
	static inline json_t *bridge_out_##type(struct bridge_call *c) \
	{                                                              \
		return json_from_##type(c->out);                       \
	}
#include "client/api/json_objects.tbl"

#endif
