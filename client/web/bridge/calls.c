/* The methods and events of calls. */
#include "client/quipu_calls.h"
#include "client/web/bridge/method.h"

static json_t *json_call(const struct quipu_call *call)
{
	static const char *const states[] = { "none",	   "outgoing", "ringing",
					      "answering", "active",   "ended" };

	return json_pack("{s:o, s:s, s:o, s:b, s:b, s:s, s:b}", "id", json_uint(call->id), "state",
			 states[call->state], "peer", json_id(call->peer), "outgoing",
			 call->outgoing, "video", call->video, "outcome",
			 quipu_call_outcome_name(call->outcome), "elsewhere", call->elsewhere);
}

static void on_event(struct quipu *q, const struct quipu_event *e)
{
	/* The state changes before the first record can arrive. */
	if (e->type == QUIPU_EVENT_STATE)
		quipu_enable_calls(q);
	else if (e->type == QUIPU_EVENT_CALL)
		bridge_emit("call", json_pack("{s:o}", "call", json_call(quipu_get_call(q))));
	else if (e->type == QUIPU_EVENT_CALL_DATA)
		bridge_emit("callData", json_pack("{s:o, s:o}", "id", json_uint(e->id), "text",
						  json_text(e->name)));
}

static int start_call(struct bridge_call *c)
{
	return quipu_call_start(c->q, param_id(c, "account"), param_bool(c, "video"), &c->error);
}

static int answer_call(struct bridge_call *c)
{
	return quipu_call_answer(c->q, param_uint(c, "id"), &c->error);
}

static int end_call(struct bridge_call *c)
{
	return quipu_call_end(c->q, param_uint(c, "id"), param_bool(c, "failed"), &c->error);
}

static int send_data(struct bridge_call *c)
{
	return quipu_call_send(c->q, param_uint(c, "id"), param_string(c, "text"), &c->error);
}

static int get_relay(struct bridge_call *c)
{
	return quipu_get_relay(c->q, (struct quipu_relay **)&c->out, bridge_op(c));
}

static json_t *relay_result(struct bridge_call *c)
{
	const struct quipu_relay *relay = c->out;
	json_t *urls = json_array();

	for (size_t i = 0; i < relay->n_urls; i++)
		json_array_append_new(urls, json_text(relay->urls[i]));
	return json_pack("{s:o, s:o, s:o}", "urls", urls, "username", json_text(relay->username),
			 "credential", json_text(relay->password));
}

static const struct bridge_method methods[] = {
	{ "startCall", "account:id video:bool", start_call, NULL },
	{ "answerCall", "id:uint", answer_call, NULL },
	{ "endCall", "id:uint failed?bool", end_call, NULL },
	{ "sendCallData", "id:uint text:string", send_data, NULL },
	{ "getRelay", "", get_relay, relay_result },
	{ 0 },
};

const struct bridge_module bridge_calls = { .methods = methods, .on_event = on_event };
