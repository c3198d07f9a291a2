/* Expands TABLE into a struct operation for each row (operation.h), and into the NULL-terminated
 * array `operations`, for struct service_ops. Include it once, after all headers. */
#define REQUEST(...) __VA_ARGS__
#define RESPONSE(...) __VA_ARGS__
#define KEY(key) ((struct op_target){ key, NULL })
#define CALLER ((struct op_target){ req->caller.account, &req->caller })
#define SHARD KEY(0)

#define OPERATION(number, name, level, target, roles, flags, is_query) \
	static_assert(sizeof(struct name##_request) <= sizeof(union schema_storage) && \
		       sizeof(struct name##_response) <= sizeof(union schema_storage), \
		       #name " is too large"); \
	static struct op_target name##_target(const void *untyped) \
	{ \
		const struct name##_request *req __attribute__((unused)) = untyped; \
		return target; \
	} \
	static int name##_handle(struct fsm *m, const void *req, void *res, struct op_context *ctx) \
	{ \
		return name##_handler(m, req, res, ctx); \
	} \
	static void name##_invoke(void (*cb)(void), void *arg, const void *res) \
	{ \
		((void (*)(void *, const struct name##_response *))cb)(arg, res); \
	} \
	const struct operation name##_op = { \
		#name, number, level, roles, flags, is_query, name##_request_schema, \
		name##_response_schema, name##_target, name##_handle, name##_invoke \
	};
#define COMMAND(number, name, level, target, roles, flags, request, response) \
	STRUCT(name##_request, request) \
	STRUCT(name##_response, response) \
	OPERATION(number, name, level, target, roles, flags, false)
#define QUERY(number, name, level, target, roles, request, response) \
	STRUCT(name##_request, request) \
	STRUCT(name##_response, response) \
	OPERATION(number, name, level, target, roles, 0, true)

#include "base/codec/schema_define.inc"

#undef STRUCT
#undef COMMAND
#undef QUERY
#define STRUCT(...)
#define COMMAND(number, name, ...) &name##_op,
#define QUERY COMMAND

static const struct operation *const operations[] = {
#include TABLE
	NULL
};
