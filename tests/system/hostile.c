/* A hostile server, as a layer between the honest gateways and one device. Workloads decide what it
 * does, through on_response(), on_frame() and hostile_deliver().
 *
 * Inbox numbers are dense, so each invented record shifts the numbers of the later real ones. The
 * device sees only shifted numbers, and the gateways only real ones. */
#include "base/proto/message_class.h"
#include "tests/system/world.h"

#define INVENTED_MAX 1024 /* records per device */

static struct inbox {
	uint64_t last;			 /* the device's cursor, as a shifted number */
	uint64_t invented[INVENTED_MAX]; /* shifted numbers, ascending */
	unsigned n;
} inboxes[WORLD_DEVICES_MAX];

/* ---- Responses --------------------------------------------------------------------------- */

void hostile_filter_response(struct device *d, const struct client_request *request,
			     struct client_response *response)
{
	struct forged_response f = { .status = response->status };

	if (!world.hostile)
		return;
	if (response->length)
		f.json = json_loadb(client_response_body(response), response->length, 0, NULL);
	CALL_WORKLOADS(on_response, d, request, &f);
	if (f.status && !response->status)
		AZ(client_response_parse(response, "HTTP/1.1 200 -\r\n\r\n", "", 0, NULL));
	response->status = f.status;
	if (!f.json)
		return;
	response->in.len = response->header_len;
	response->length = json_dumpb(f.json, NULL, 0, 0);
	json_dumpb(f.json, (char *)buf_extend(&response->in, response->length), response->length,
		   0);
	json_decref(f.json);
}

/* ---- Frames ------------------------------------------------------------------------------ */

static void shift(const struct inbox *in, struct wire *w, enum wire_field field, bool inclusive)
{
	for (unsigned i = 0; wire_has(w, field) && i < in->n; i++)
		w->u[field] += in->invented[i] <= w->u[field] + inclusive;
}

void hostile_on_client_frame(struct device *d, struct wire *w)
{
	struct inbox *in = &inboxes[d->index];
	const uint64_t cursor = wire_u(w, W_CURSOR);

	if (w->u[W_T] == WIRE_HELLO) {
		in->last = cursor;
		while (in->n && in->invented[in->n - 1] > cursor)
			in->n--; /* a crash has undone it */
	}
	for (unsigned i = 0; i < in->n && in->invented[i] <= cursor; i++)
		w->u[W_CURSOR]--;
}

/* Devices ignore a receipt that is not encrypted. */
static void blank_record(struct wire *w)
{
	w->has &= ~(1ull << W_BODY | 1ull << W_KEY | 1ull << W_GROUP | 1ull << W_LIST);
	wire_set(w, W_CLASS, CLASS_RECEIPT);
	wire_set(w, W_FLAGS, 0);
}

bool hostile_on_server_frame(struct device *d, struct wire *w)
{
	struct inbox *in = &inboxes[d->index];
	const bool is_record = w->u[W_T] == WIRE_DELIVER;
	bool passes = true;

	FOR_WORKLOADS(x)
		passes = passes && (!(*x)->on_frame || (*x)->on_frame(d, w));
	if (is_record && !passes)
		blank_record(w);
	if (w->u[W_T] == WIRE_WELCOME && !wire_u(w, W_RESUMED))
		in->n = 0; /* after a restore, the device starts again from the real numbers */
	shift(in, w, W_N, !is_record);
	shift(in, w, W_TRUNCATED, false);
	if (w->u[W_T] == WIRE_WELCOME)
		shift(in, w, W_CURSOR, true);
	if (w->u[W_T] == WIRE_WELCOME && !wire_u(w, W_RESUMED))
		in->last = wire_u(w, W_CURSOR);
	if (is_record && w->u[W_N] > in->last)
		in->last = w->u[W_N];
	return passes || is_record;
}

/* The client ignores a record that precedes the welcome of its current connection. */
static bool is_welcomed(const struct device *d)
{
	const enum delivery_state state = delivery_state(d->q->engine);

	return state == DELIVERY_CATCHUP || state == DELIVERY_LIVE;
}

bool hostile_deliver(struct device *d, const struct wire *record)
{
	struct inbox *in = &inboxes[d->index];
	struct wire w = *record;

	if (!device_is_up(d) || !d->conn || d->silenced || !is_welcomed(d) || in->n == INVENTED_MAX)
		return false;
	in->invented[in->n++] = ++in->last;
	wire_set(&w, W_N, in->last);
	host_deliver(d, &w);
	return true;
}
