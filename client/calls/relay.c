/* Fetches the operator's STUN and TURN servers, with credentials for one call. */
#include "client/quipu_calls.h"
#include "client/runtime/runtime.h"

#define FIELD_MAX 512 /* bytes in a URL, user name or password */

struct relay_op {
	struct runtime_op common;
	struct quipu_relay **out;
};

/* Returns NULL unless the value is a string of a plausible length. */
static const char *copy_field(struct quipu_relay *relay, const json_t *value)
{
	if (!json_is_string(value) || json_string_length(value) > FIELD_MAX)
		return NULL;
	return result_copy(relay, json_string_value(value), json_string_length(value));
}

static bool decode_relay(const json_t *json, struct quipu_relay *relay)
{
	const json_t *urls = json_object_get(json, "urls");
	size_t i;

	relay->username = copy_field(relay, json_object_get(json, "username"));
	relay->password = copy_field(relay, json_object_get(json, "password"));
	relay->n_urls = json_array_size(urls);
	if (!relay->username || !relay->password || relay->n_urls > QUIPU_RELAY_URLS_MAX)
		return false;
	for (i = 0; i < relay->n_urls; i++) {
		relay->urls[i] = copy_field(relay, json_array_get(urls, i));
		if (!relay->urls[i])
			return false;
	}
	return true;
}

static void on_response(struct runtime_op *common, const struct runtime_response *r)
{
	struct quipu_relay *relay = result_new(sizeof *relay);

	if (r->ok && decode_relay(r->json, relay)) {
		*((struct relay_op *)common)->out = relay;
		runtime_op_succeed(common);
		return;
	}
	quipu_free(relay);
	if (r->ok)
		runtime_op_fail(common, QUIPU_ERR_SERVER, "relay",
				"cannot fetch the relay credentials: malformed server response");
	else
		runtime_op_fail_response(common, r, "cannot fetch the relay credentials");
}

int quipu_get_relay(struct quipu *q, struct quipu_relay **relay, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct relay_op),
						     .needs = RUNTIME_ACTIVE };
	struct relay_op *op = runtime_op_start(q, &type, user);

	*relay = NULL;
	if (!op)
		return user->error.code;
	op->out = relay;
	runtime_op_request(&op->common,
			   &(struct runtime_request){ .method = "GET", .path = "/v1/calls/relay" },
			   on_response);
	return QUIPU_OK;
}
