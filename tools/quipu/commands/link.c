/* `quipu link` and `quipu devices`. To link a device, the user carries a code from the new device
 * to the primary one (see client/quipu_devices.h). */
#include "base/codec/hex.h"
#include "client/quipu_devices.h"
#include "tools/lib/table.h"
#include "tools/quipu/app/input.h"
#include "tools/quipu/app/qr.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <strings.h>

#define HISTORY_IDLE_MS 30000 /* how long the new device waits for more of the history */
#define LIST_RETRY_MS 2000    /* how long `quipu devices` repeats a failing request */
#define REFUSAL_MS 3000	      /* how long a failed command tries to inform the other device */

struct transfer {
	uint64_t messages;
	bool complete;
	uv_timer_t *idle; /* restarted by each piece of history; may be NULL */
};

static void on_event(struct app *a, const struct quipu_event *ev)
{
	struct transfer *t = a->arg;

	if (ev->type != QUIPU_EVENT_HISTORY)
		return;
	t->messages = ev->done;
	t->complete = ev->complete;
	if (t->idle)
		uv_timer_again(t->idle);
}

static void show_linked(struct app *a, const struct quipu_link *link)
{
	if (a->opt.json)
		view_print_event("linked", view_parse(quipu_link_json(link)));
	else
		printf("Linked \"%s\" as device %u.\n", view_safe(link->device_name), link->device);
	fflush(stdout);
}

static void on_idle(uv_timer_t *timer)
{
	uv_timer_stop(timer);
	app_wake(timer->data);
}

/* Ends the other device's wait, which otherwise lasts until the code expires. */
static void refuse(struct app *a, const char *code)
{
	static uv_timer_t patience; /* static because closing it completes in app_exit() */
	struct quipu_op op = app_op(a);

	uv_timer_init(&a->loop, &patience);
	patience.data = a;
	uv_timer_start(&patience, on_idle, REFUSAL_MS, 0);
	quipu_link_refuse(a->q, code, &op);
	/* app_step() does not wait after an interrupt or a timeout. */
	while (!op.finished && uv_is_active((uv_handle_t *)&patience))
		uv_run(&a->loop, UV_RUN_ONCE);
	uv_close((uv_handle_t *)&patience, NULL);
	if (!op.finished)
		quipu_cancel(a->q, &op);
}

/* Reads the answer to the question that was just printed. */
static int confirm(struct app *a, const struct quipu_link *link)
{
	char answer[INPUT_ANSWER_SIZE];
	int rv;

	if (a->opt.json)
		view_print_event("confirm", view_parse(quipu_link_json(link)));
	else
		fputs(" [y/N] ", stdout);
	rv = input_ask(a, "confirmation", answer);
	if (rv || strcasecmp(answer, "y") == 0 || strcasecmp(answer, "yes") == 0)
		return rv;
	return app_fail(a, "canceled", "the device was not linked, because the answer was not yes");
}

/* Like app_wait(), for a device that has no account to connect with. */
static int await_step(struct app *a, struct quipu_op *op)
{
	if (app_await(a, op))
		return a->status;
	return op->error.code ? app_report(a, &op->error) : APP_OK;
}

static void show_transfer(struct app *a, const struct transfer *t, const char *verb)
{
	if (a->opt.json)
		view_event("history", "{s:I,s:b}", "messages", (json_int_t)t->messages, "complete",
			   t->complete);
	else if (!a->opt.quiet && (t->messages || !t->complete))
		printf("%s %" PRIu64 " earlier messages.%s\n", verb, t->messages,
		       t->complete ? "" :
				     " The rest will follow when both devices have been online.");
}

/* ---- Primary device ---------------------------------------------------------------------- */

static int send_history(struct app *a)
{
	const struct transfer *t = a->arg;
	int rv = app_sync(a);

	if (!rv && !t->complete)
		return app_fail(a, "history",
				"cannot send all of the history; retry with `quipu link history`");
	show_transfer(a, t, "Sent");
	return rv;
}

static void print_link_command(struct app *a)
{
	const struct quipu_account *me = quipu_account(a->q);

	if (*me->ca_file)
		printf("Copy %s to the new device as ca.crt, and run this there:", me->ca_file);
	else
		fputs("Run this on the new device:", stdout);
	fputs("\n\n  quipu link", stdout);
	for (unsigned i = 0; i < me->n_gateways; i++)
		printf(" --gateway %s", view_quote(me->gateways[i]));
	printf("%s\n\nEnter the code that it shows: ", *me->ca_file ? " --ca ca.crt" : "");
}

static int ask_for_device(struct app *a, char code[INPUT_ANSWER_SIZE], struct quipu_link *link)
{
	struct quipu_op op = app_op(a);
	int rv;

	if (!a->opt.json)
		print_link_command(a);
	rv = input_ask(a, "link code", code);
	if (rv)
		return rv;
	quipu_link_inspect(a->q, code, link, &op);
	rv = app_wait(a, &op);
	if (rv)
		return rv;
	if (!a->opt.json)
		printf("A linked device can read all your messages. Never use a code that someone "
		       "else sent you.\nLink \"%s\"?",
		       view_safe(link->device_name));
	rv = confirm(a, link);
	if (rv)
		refuse(a, code);
	return rv;
}

/* Uses the stored device list, so that the user is not asked for a code in vain. */
static int require_primary(struct app *a)
{
	if (!app_is_linked_device(a))
		return APP_OK;
	return app_fail(a, "forbidden",
			"cannot link device: only the primary device can link other devices");
}

int cmd_devices_add(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	char code[INPUT_ANSWER_SIZE];
	struct transfer t = { 0 };
	struct quipu_link link;
	int rv;

	(void)argv;
	a->arg = &t;
	a->on_event = on_event;
	rv = app_open(a);
	if (!rv)
		rv = require_primary(a);
	if (!rv)
		rv = ask_for_device(a, code, &link);
	if (rv)
		return rv;
	devices_describe(a, NULL); /* a device that an operator has set up has no name yet */
	if (!a->opt.json)
		printf("Confirm on the new device if it shows these digits: %.3s %.3s\n",
		       link.digits, link.digits + 3);
	fflush(stdout);
	quipu_link_approve(a->q, code, &link, &op);
	rv = app_wait(a, &op);
	if (rv)
		return rv;
	show_linked(a, &link);
	return send_history(a);
}

static int parse_device(const char *text, uint32_t *device)
{
	uint64_t n;

	if (cli_parse_number(text, 1, UINT32_MAX, &n, NULL))
		return cli_usage_error(
			"invalid device: expected a number listed by `quipu devices`");
	*device = (uint32_t)n;
	return APP_OK;
}

int cmd_link_history(struct app *a, char **argv)
{
	struct transfer t = { 0 };
	struct quipu_error e;
	uint32_t device = 0;
	int rv = parse_device(argv[0], &device);

	a->arg = &t;
	a->on_event = on_event;
	if (!rv)
		rv = app_open(a);
	if (rv)
		return rv;
	return quipu_send_history(a->q, device, &e) ? app_report(a, &e) : send_history(a);
}

/* ---- New device -------------------------------------------------------------------------- */

static const char *host_name(void)
{
	static char host[UV_MAXHOSTNAMESIZE];
	size_t size = sizeof host;

	return uv_os_gethostname(host, &size) || !size ? "Terminal" : host;
}

/* After a failure, the device is only listed without its name and kind. */
void devices_describe(struct app *a, const char *name)
{
	quipu_describe_device(a->q, name ? name : host_name(), QUIPU_DEVICE_TERMINAL, NULL);
}

static int request_link(struct app *a, char **code)
{
	struct quipu_op op = app_op(a);
	int rv = account_prepare(a, "link", false);

	if (rv)
		return rv;
	quipu_link_request(a->q, a->opt.name ? a->opt.name : host_name(), code, &op);
	rv = await_step(a, &op);
	if (rv)
		return rv;
	if (a->opt.json) {
		view_event("code", "{s:s}", "code", *code);
	} else {
		puts("On your primary device, run `quipu devices add` or choose Link a "
		     "device.\nScan or enter this code there within 5 minutes, and show it to no "
		     "one else:\n");
		qr_show(&a->opt, *code);
		printf("%s\n\n", *code);
	}
	fflush(stdout);
	return APP_OK;
}

static int ask_for_account(struct app *a)
{
	struct quipu_op op = app_op(a);
	struct quipu_link link;
	int rv;

	quipu_link_await(a->q, &link, &op);
	rv = await_step(a, &op);
	if (rv)
		return rv;
	if (!a->opt.json)
		printf("This device will join the account of \"%s\" (%016" PRIx64 ").\n"
		       "Does your primary device show the digits %.3s %.3s?",
		       view_safe(link.account_name), link.account, link.digits, link.digits + 3);
	return confirm(a, &link);
}

static int receive_history(struct app *a)
{
	static uv_timer_t idle; /* static because closing it completes in app_exit() */
	struct transfer *t = a->arg;

	uv_timer_init(&a->loop, &idle);
	idle.data = a;
	t->idle = &idle;
	uv_timer_start(&idle, on_idle, HISTORY_IDLE_MS, HISTORY_IDLE_MS);
	app_connect(a);
	while (!t->complete && uv_is_active((uv_handle_t *)&idle) && !app_step(a))
		;
	t->idle = NULL;
	uv_close((uv_handle_t *)&idle, NULL);
	if (t->complete && !a->status)
		app_try_sync(a);
	show_transfer(a, t, "Received");
	/* Linking has succeeded even if the transfer was cut short. */
	return a->status == APP_TIMEOUT ? APP_OK : a->status;
}

int cmd_link(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	struct transfer t = { 0 };
	struct quipu_link link;
	char *code = NULL;
	int rv;

	a->arg = &t;
	a->on_event = on_event;
	(void)argv;
	rv = request_link(a, &code);
	if (!rv)
		rv = ask_for_account(a);
	if (rv && code)
		refuse(a, code);
	quipu_free(code);
	if (rv)
		return rv;
	quipu_link_accept(a->q, &link, &op);
	rv = await_step(a, &op);
	if (rv)
		return rv;
	devices_describe(a, link.device_name);
	show_linked(a, &link);
	return receive_history(a);
}

/* ---- Devices ----------------------------------------------------------------------------- */

/* A user who has lost a device needs its number even during an outage, so a refresh that keeps
 * failing leaves the stored list. */
static int refresh_devices(struct app *a)
{
	static uv_timer_t patience; /* static because closing it completes in app_exit() */
	struct quipu_op op = app_op(a);

	uv_timer_init(&a->loop, &patience);
	patience.data = a;
	uv_update_time(&a->loop);
	uv_timer_start(&patience, on_idle, LIST_RETRY_MS, 0);
	quipu_refresh_keys(a->q, quipu_account(a->q)->id, &op);
	while (!op.finished && (!a->warned || uv_is_active((uv_handle_t *)&patience)) &&
	       !app_step(a))
		;
	uv_close((uv_handle_t *)&patience, NULL);
	if (op.finished)
		return app_wait(a, &op);
	quipu_cancel(a->q, &op);
	if (a->interrupted)
		return a->status;
	app_notice(a, "showing the list that is stored on this device, which may be out of date");
	return APP_OK;
}

int cmd_devices(struct app *a, char **argv)
{
	struct quipu_devices *list;
	struct quipu_error e;
	struct table t;
	int rv = app_open(a);

	(void)argv;
	if (!rv)
		rv = refresh_devices(a);
	if (rv)
		return rv;
	if (quipu_get_devices(a->q, &list, &e))
		return app_report(a, &e);
	table_init(&t, "device primary current key added active name");
	for (const struct quipu_device *d = list->items; d < list->items + list->n; d++) {
		char key[17];

		hex_encode(key, d->key, 8);
		if (a->opt.json)
			view_print_event("device", view_parse(quipu_device_json(d)));
		table_cell(&t, "%u", d->id);
		table_cell(&t, "%s", d->primary ? "yes" : d->next_primary ? "next" : "no");
		table_cell(&t, "%s", d->current ? "yes" : "no");
		table_cell(&t, "%s", key);
		table_cell(&t, "%s", d->added_ms ? view_time(d->added_ms) : "-");
		table_cell(&t, "%s",
			   d->current	? "now" :
			   d->active_ms ? view_time(d->active_ms) :
					  "-");
		table_cell(&t, "%s", *d->name ? view_safe(d->name) : "-");
	}
	if (!a->opt.json)
		table_print(&t, stdout);
	table_drop(&t);
	quipu_free(list);
	return APP_OK;
}

int cmd_devices_rename(struct app *a, char **argv)
{
	struct quipu_error e;
	uint32_t device = 0;
	int rv = parse_device(argv[0], &device);

	if (!rv)
		rv = app_open(a);
	if (rv)
		return rv;
	return quipu_rename_device(a->q, device, argv[1], &e) ? app_report(a, &e) : app_try_sync(a);
}

int cmd_devices_remove(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	uint32_t device = 0;
	int rv = parse_device(argv[0], &device);

	if (!rv)
		rv = app_open(a);
	if (rv)
		return rv;
	quipu_remove_device(a->q, device, &op);
	rv = app_wait(a, &op);
	if (!rv && a->opt.json)
		view_event("removed", "{s:I}", "device", (json_int_t)device);
	else if (!rv)
		printf("Removed device %u. It is logged out and will receive no more messages.\n",
		       device);
	fflush(stdout);
	if (rv)
		return rv;
	rv = app_sync(a); /* publishes the profile under its new key */
	if (rv || a->warned)
		app_notice(a, "the removal of device %u is in effect nevertheless", device);
	return rv;
}

int cmd_devices_primary(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	uint32_t device = 0;
	int rv = parse_device(argv[0], &device);

	if (!rv)
		rv = app_open(a);
	if (rv)
		return rv;
	quipu_transfer_primary(a->q, device, &op);
	rv = app_wait(a, &op);
	if (!rv && a->opt.json)
		view_event("primary", "{s:I}", "device", (json_int_t)device);
	else if (!rv)
		printf("Device %u is now your primary device.\n", device);
	return rv;
}
