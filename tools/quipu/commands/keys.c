/* `quipu safety` and `quipu monitor`: let users verify the keys that messages are encrypted for. */
#include "base/codec/hex.h"
#include "tools/lib/table.h"
#include "tools/quipu/app/qr.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <string.h>

#define SHOWN_BYTES 8 /* of a hash or a key */

static void print_safety(struct app *a, uint64_t account, const struct quipu_safety_number *n)
{
	const char *name = view_name(a, account), *argument = view_safe(quipu_name(a->q, account));

	if (a->opt.json) {
		json_t *o = view_parse(quipu_safety_number_json(n));

		json_object_set_new(o, "account", view_id(account));
		view_print_event("safety", view_add_name(a, o, "name", account));
		return;
	}
	qr_show(&a->opt, n->code);
	for (size_t i = 0; i < sizeof n->digits - 1; i += 5)
		printf("%.5s%s", n->digits + i, i % 20 == 15 ? "\n" : " ");
	if (n->changed)
		printf("Your safety number with %s has changed.\n", name);
	if (n->verified && !n->changed)
		printf("You have verified %s.\n", name);
	else
		printf("Compare this number with the one on %s's device. If they match, run: quipu "
		       "safety %s%s verified\n",
		       name, argument[0] == '-' ? "-- " : "", view_quote(argument));
}

int cmd_safety(struct app *a, char **argv)
{
	struct quipu_safety_number number;
	struct quipu_op op = app_op(a);
	struct quipu_error e;
	uint64_t account;
	int rv = app_open_chat(a, argv[0], &account);

	if (rv)
		return rv;
	quipu_refresh_keys(a->q, account, &op);
	rv = app_wait(a, &op);
	/* After --timeout, the stored keys serve. */
	if (rv && (rv != APP_TIMEOUT || a->interrupted))
		return rv;
	if (argv[1] &&
	    quipu_verify(a->q, account, strcmp(argv[1], "verified") ? argv[1] : NULL, &e))
		return app_report(a, &e);
	if (quipu_get_safety_number(a->q, account, &number, &e))
		return a->status ? a->status : app_report(a, &e);
	print_safety(a, account, &number);
	return APP_OK;
}

static json_t *devices_json(const uint32_t *devices)
{
	json_t *array = json_array();

	for (; *devices; devices++)
		json_array_append_new(array, json_integer(*devices));
	return array;
}

static void add_devices_cell(struct table *t, const uint32_t *devices)
{
	struct buf text = BUF_INIT;

	for (; *devices; devices++)
		buf_printf(&text, "%s%u", text.len ? "," : "", *devices);
	buf_u8(&text, 0);
	table_cell(t, "%s", *text.data ? (const char *)text.data : "-");
	buf_release(&text);
}

static void print_log_json(const struct quipu_key_log *log)
{
	for (const struct quipu_key_log_entry *e = log->items; e < log->items + log->n; e++)
		view_event("list", "{s:I,s:I,s:o,s:o,s:b,s:o}", "epoch", (json_int_t)e->epoch,
			   "time", (json_int_t)e->time_ms, "added", devices_json(e->added),
			   "removed", devices_json(e->removed), "newIdentity", e->new_identity,
			   "list", view_hex(e->list_hash, SHOWN_BYTES));
	view_event("log", "{s:s,s:b,s:I,s:I,s:o}", "number", log->number, "discoverable",
		   log->discoverable, "size", (json_int_t)log->size, "time",
		   (json_int_t)(log->time_ms / 1000), "key", view_hex(log->key, SHOWN_BYTES));
}

static void print_log_text(struct app *a, const struct quipu_key_log *log)
{
	char hex[2 * SHOWN_BYTES + 1];
	struct table t;

	puts("Changes to your devices, by device number:");
	table_init(&t, "version published added removed note");
	for (const struct quipu_key_log_entry *e = log->items; e < log->items + log->n; e++) {
		table_cell(&t, "%u", e->epoch);
		table_cell(&t, "%s", view_time(e->time_ms));
		add_devices_cell(&t, e->added);
		add_devices_cell(&t, e->removed);
		table_cell(&t, "%s", e->new_identity ? "new identity key" : "-");
	}
	table_print(&t, stdout);
	if (*log->number)
		printf("Your number %s %s.\n", log->number,
		       log->discoverable ? "leads to this account" : "is not listed");
	else if (!quipu_account(a->q)->operator_token)
		puts("Your phone number is checked by the device that registered it.");
	printf("Verified against the key log: %" PRIu64 " %s, signed %s by %s.\n"
	       "No problems were found. If you made all of these changes, all is well.\n",
	       log->size, log->size == 1 ? "entry" : "entries", view_time(log->time_ms),
	       hex_encode(hex, log->key, SHOWN_BYTES));
}

int cmd_monitor(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	struct quipu_key_log *log = NULL;
	int rv = app_open(a);

	(void)argv;
	if (rv)
		return rv;
	quipu_audit_keys(a->q, &log, &op);
	rv = app_wait(a, &op);
	if (!rv && a->opt.json)
		print_log_json(log);
	else if (!rv)
		print_log_text(a, log);
	quipu_free(log);
	return rv;
}

int cmd_monitor_reset(struct app *a, char **argv)
{
	struct quipu_error e;
	int rv = app_open(a);

	(void)argv;
	if (rv)
		return rv;
	if (quipu_reset_key_log(a->q, &e))
		return app_report(a, &e);
	if (!a->opt.quiet && !a->opt.json)
		puts("Key log reset. The server's current key transparency log will be trusted.");
	return APP_OK;
}
