/* Expands TABLE into the structs, call functions and handler prototypes of its operations
 * (operation.h). */
#define REQUEST(...) __VA_ARGS__
#define RESPONSE(...) int status; __VA_ARGS__
#define QUERY(number, name, level, target, roles, request, response) \
	COMMAND(number, name, level, target, roles, 0, request, response)
#define COMMAND(number, name, level, target, roles, flags, request, response) \
	struct name##_request { request }; \
	struct name##_response { response }; \
	const struct schema *name##_request_schema(void), *name##_response_schema(void); \
	extern const struct operation name##_op; \
	OP_HANDLER(name); \
	static inline struct name##_response name##_decode(int err, const struct fsm_result *result) \
	{ \
		struct name##_response res; \
		operation_response(&name##_op, err, result, &res); \
		return res; \
	} \
	static inline struct op_call name(const struct name##_request *req, \
					  void (*cb)(void *, const struct name##_response *)) \
	{ \
		return (struct op_call){ &name##_op, req, (void (*)(void))cb }; \
	}

#include "base/codec/schema_declare.inc"

#undef REQUEST
#undef RESPONSE
#undef QUERY
#undef COMMAND
