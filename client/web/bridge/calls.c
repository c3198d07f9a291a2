/* The web app's libquipu methods for voice and video calls. */
#include "client/quipu_calls.h"
#include "client/web/bridge/method.h"

static void on_event(struct quipu *q, const struct quipu_event *e)
{
	/* The state changes before the first record can arrive. */
	if (e->type == QUIPU_EVENT_STATE)
		quipu_enable_calls(q);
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

static const struct bridge_method methods[] = {
	{ "startCall", "account:id video:bool", start_call, NULL },
	{ "answerCall", "id:uint", answer_call, NULL },
	{ "endCall", "id:uint failed?bool", end_call, NULL },
	{ "sendCallData", "id:uint text:string", send_data, NULL },
	{ "getRelay", "", get_relay, bridge_out_relay },
	{ 0 },
};

const struct bridge_module bridge_calls = { .methods = methods, .on_event = on_event };
