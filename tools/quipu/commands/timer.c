/* `quipu timer`: shows or sets the disappearing-message timer of a conversation. */
#include "tools/quipu/commands/timer.h"
#include "client/messenger/expiry.h"
#include "tools/quipu/duration.h"
#include "tools/quipu/view.h"

#include <string.h>

bool timer_parse(const char *text, uint64_t *seconds)
{
	*seconds = 0;
	if (strcmp(text, "off") == 0 || duration_parse(text, seconds))
		return true;
	cli_usage_error(
		"invalid duration \"%s\": expected a value such as 5m, 8h, 1d or 1w, or off", text);
	return false;
}

void timer_format(char *out, size_t size, uint32_t seconds)
{
	char time[32];

	if (seconds) {
		duration_format(time, seconds);
		snprintf(out, size, "messages disappear %s after they are read", time);
	} else {
		snprintf(out, size, "disappearing messages are off");
	}
}

int timer_show(struct app *a, uint64_t peer)
{
	uint32_t seconds = expiry_get_timer(a->messenger, peer);
	const char *name = profile_display_name(&a->profile, peer);
	char text[160];

	timer_format(text, sizeof text, seconds);
	if (a->opt->json)
		view_print_json(stdout, json_pack("{s:s,s:o,s:s,s:I}", "event", "timer", "account",
						  view_id(peer), "name", name, "timer",
						  (json_int_t)seconds));
	else if (!a->opt->quiet)
		printf("%s: %s\n", name, text);
	fflush(stdout);
	return APP_OK;
}

/* Exits once the change is sent. When offline, exits at once and leaves it in the outbox. */
static void on_event(struct app *a, const struct client_event *ev)
{
	if (ev->type == CLIENT_EV_SETTLED && ev->settled->outcome == CLIENT_REJECTED)
		app_stop(a, app_fail(a->opt, ev->settled->problem, "cannot set the timer: %s",
				     app_explain_problem(ev->settled->problem)));
	else if (client_outbox_len(a->client) == 0 ||
		 (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_IDLE))
		app_stop(a, APP_OK);
}

int cmd_timer(const struct options *o, int argc, char **argv)
{
	uint64_t seconds = 0, peer;
	struct app a;
	struct err e;
	int rv;

	if (argc == 3 && !timer_parse(argv[2], &seconds))
		return APP_USAGE;
	rv = app_open(&a, o, on_event, NULL);
	if (rv)
		return rv;
	if (profile_resolve_contact(&a.profile, argv[1], &peer, &e)) {
		a.status = app_fail(o, "not-found", "%s", e.msg);
	} else if (argc == 3 && is_group_id(peer)) {
		/* A group's timer is set by a signed group change, which the members verify. */
		app_close(&a);
		return cmd_group(o, argc, argv);
	} else if (argc == 3) {
		a.status = expiry_set_timer(a.messenger, peer, (uint32_t)seconds, &e) ?
				   app_fail(o, "timer", "cannot set the timer: %s", e.msg) :
				   app_run(&a);
	}
	if (!a.status)
		timer_show(&a, peer);
	app_close(&a);
	return a.status;
}
