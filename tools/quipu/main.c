/* quipu: the terminal client, for a person and for a script.  Commands are in
 * tools/quipu/. */
#include "base/alloc.h"
#include "base/os/stdfd.h"
#include "client/engine/upgrade.h"
#include "tools/quipu/app.h"
#include "tools/quipu/duration.h"

#include <getopt.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const struct command {
	const char *name, *args, *doc;
	int (*run)(const struct options *o, int argc, char **argv);
} commands[] = {
	{ "chat", "WHO", "talk with somebody, line by line", cmd_chat },
	{ "send", "WHO [TEXT...]",
	  "send a text, or each line of stdin; ends when all is\n"
	  "                       acknowledged; files with --file",
	  cmd_send },
	{ "get", "[WHO|NUMBER...]",
	  "files that came or were sent: what there is, or fetch those\n"
	  "                       (--output)",
	  cmd_get },
	{ "flush", "", "send what earlier runs left in the outbox", cmd_flush },
	{ "follow", "", "print messages as they arrive", cmd_follow },
	{ "chats", "",
	  "conversations: pinned ones first, then the latest; archived ones\n"
	  "                       with --all",
	  cmd_list },
	{ "list", "", "the same", cmd_list },
	{ "history", "[WHO]", "what was said, in its order", cmd_history },
	{ "search", "TEXT", "find it in what was said", cmd_search },
	{ "reply", "WHO TEXT...", "to the last message of WHO (--message)", cmd_reply },
	{ "edit", "WHO TEXT...", "your last message to WHO says this now (--message)", cmd_edit },
	{ "react", "WHO [EMOJI]", "to the last message of WHO (--message)", cmd_react },
	{ "delete", "WHO", "your last message to WHO is gone for both (--message)", cmd_delete },
	{ "timer", "WHO [1w|off]", "what you two write vanishes so long after it was read",
	  cmd_timer },
	{ "read", "WHO", "all that WHO wrote counts as read, on your other devices too", cmd_read },
	{ "mute", "WHO [8h|off]", "chats say nothing of it, for so long", cmd_mute },
	{ "pin", "WHO [off]", "on top of your chats", cmd_pin },
	{ "archive", "WHO [off]", "out of sight", cmd_archive },
	{ "label", "WHO [LABEL] [off]", "a word of yours, as many as you like", cmd_label },
	{ "group", "create NAME WHO...",
	  "a group, which is a WHO from then on; also\n"
	  "                       group add|remove GROUP WHO..., leave GROUP,\n"
	  "                       members GROUP, list; promote|demote|owner GROUP WHO,\n"
	  "                       rules GROUP write|add|name everybody|admins,\n"
	  "                       approval GROUP on|off: a member re-registered without\n"
	  "                       the PIN gets no keys until an admin runs safety WHO\n"
	  "                       same, then group approve GROUP WHO;\n"
	  "                       rename GROUP NAME; invite GROUP [new|off], which\n"
	  "                       shows what others give to: group join INVITATION;\n"
	  "                       invitations lists groups that non-contacts added you\n"
	  "                       to; accept|decline GROUP responds to one. Until you\n"
	  "                       accept, you miss all but the first messages",
	  cmd_group },
	{ "safety", "WHO",
	  "the number that both of you must see; also\n"
	  "                       safety WHO same, once you have compared it, or\n"
	  "                       safety WHO CODE, what a camera read from WHO's screen",
	  cmd_safety },
	{ "devices", "",
	  "the devices of this account; also\n"
	  "                       devices remove NUMBER, for one that is lost",
	  cmd_devices },
	{ "monitor", "",
	  "all device lists that were ever published for this account; also\n"
	  "                       monitor anew, once the operator has told that a backup was\n"
	  "                       restored",
	  cmd_monitor },
	{ "register", "+NUMBER", "a new account for a phone number (--name, --gateway)",
	  cmd_register },
	{ "lock", "[off]",
	  "a PIN that whoever registers your number anew must know; asked for\n"
	  "                       here, or read from --pin-file",
	  cmd_lock },
	{ "link", "[INVITATION]",
	  "this account on one device more: without INVITATION on a\n"
	  "                       device that has it; also\n"
	  "                       link history N, old messages once more for device N",
	  cmd_link },
	{ "login", "[FILE]", "make this profile from another one, or from --token", cmd_login },
	{ "whoami", "", "name, account and device of this profile", cmd_whoami },
	{ "contacts", "",
	  "names that this profile knows; also\n"
	  "                       contacts add NAME ACCOUNT|+NUMBER, contacts remove NAME",
	  cmd_contacts },
	{ "accept", "WHO [NAME]",
	  "a stranger who has written to you may; NAME is how you call\n"
	  "                       him",
	  cmd_accept },
	{ "block", "[WHO]",
	  "nothing that WHO writes is shown to you, and nobody tells him;\n"
	  "                       without WHO: who is blocked",
	  cmd_block },
	{ "unblock", "WHO", "WHO may write to you again", cmd_unblock },
	{ "find", "+NUMBER...", "who of them is here; the server does not learn the numbers",
	  cmd_find },
	{ "settings", "[NAME on|off]",
	  "receipts, presence, requests (strangers are asked\n"
	  "                       about), discovery (by your number)",
	  cmd_settings },
};
#define N_COMMANDS (sizeof commands / sizeof commands[0])

static void usage(FILE *f)
{
	size_t i;

	fputs("usage: quipu [options] COMMAND\n\ncommands:\n", f);
	for (i = 0; i < N_COMMANDS; i++) {
		char left[64];

		snprintf(left, sizeof left, "%s %s", commands[i].name, commands[i].args);
		fprintf(f, "  %-19s  %s\n", left, commands[i].doc);
	}
	fputs("\nWHO is the name of a contact, or 16 hex digits of an account.\n"
	      "\noptions:\n"
	      "  -H, --home DIR       folder of profile.json and device.log\n"
	      "                       ($QUIPU_HOME, else ~/.quipu)\n"
	      "  -j, --json           one JSON object a line on stdout\n"
	      "  -q, --quiet          no notices\n"
	      "  -T, --timeout S      end after S seconds with status 3; what is not\n"
	      "                       acknowledged stays in the outbox\n"
	      "  -i, --id KEY         send: names this batch; a second run with the same\n"
	      "                       KEY and lines sends nothing twice\n"
	      "  -w, --whole          send: all of stdin is one message\n"
	      "  -F, --file PATH      send: this file, several times too; a text goes with it\n"
	      "      --original       send: pictures and films as they are, with the place where\n"
	      "                       they were taken\n"
	      "  -o, --output DIR     get: into this folder, not the present one\n"
	      "      --ttl 1d         send, chat: it is gone after that time, everywhere\n"
	      "  -p, --plain          send, chat: not encrypted; the server can read it\n"
	      "      --pin-file FILE  lock, register: the PIN is its first line\n"
	      "  -m, --message ID     reply, edit, react, delete: that one; \"mid\" of --json, or\n"
	      "                       its first digits\n"
	      "  -n, --count N        follow: end after N; history, chat: the last N\n"
	      "  -f, --from N         follow: print what is stored from number N on first\n"
	      "  -s, --sync           list, history: receive what there is first;\n"
	      "                       follow: end when caught up\n"
	      "  -r, --remote         history: what the server still holds, instead of the\n"
	      "                       file: received messages, the last 100 or --count\n"
	      "  -a, --all            follow, history: not only texts; chats: archived ones too\n"
	      "      --receipts       follow: tell senders that it was delivered\n"
	      "      --no-receipts    chat: tell nothing\n"
	      "      --qr             link, safety, group invite: a QR code also where no\n"
	      "                       terminal is\n"
	      "  -t, --token TOKEN    login: a token; makes the profile, or renews it\n"
	      "  -N, --name NAME      register, login --token: your name\n"
	      "  -g, --gateway URL    the same: ws://HOST:PORT or wss://HOST:PORT\n"
	      "      --ca FILE        login --token: CA of wss:// gateways\n"
	      "  -h, --help\n"
	      "\nexit status: 0 done; 1 refused, the message says why; 2 wrong usage;\n"
	      "3 not in time, or interrupted while something was not acknowledged\n",
	      f);
}

static bool number(const char *what, const char *s, uint64_t *v)
{
	char *end;

	*v = strtoull(s, &end, 10);
	if (*s >= '0' && *s <= '9' && !*end)
		return true;
	app_usage("%s \"%s\": a number is expected", what, s);
	return false;
}

static bool seconds(const char *s, double *v)
{
	char *end;

	*v = strtod(s, &end);
	if (*s && !*end && *v >= 0 && *v < 1e9)
		return true;
	app_usage("--timeout \"%s\": seconds are expected", s);
	return false;
}

#define LIFE_MAX_S (30 * 86400) /* the server keeps nothing longer */

static bool life(const char *s, uint32_t *v)
{
	uint64_t seconds;

	if (duration_parse(s, &seconds) && seconds <= LIFE_MAX_S) {
		*v = (uint32_t)seconds;
		return true;
	}
	app_usage("--ttl \"%s\": 30s, 5m, 8h, 1d ... are expected, at most 30d", s);
	return false;
}

enum { O_CA = 256, O_RECEIPTS, O_NO_RECEIPTS, O_QR, O_ORIGINAL, O_TTL, O_PIN_FILE };

static const struct option longs[] = {
	{ "home", required_argument, NULL, 'H' },
	{ "json", no_argument, NULL, 'j' },
	{ "quiet", no_argument, NULL, 'q' },
	{ "timeout", required_argument, NULL, 'T' },
	{ "id", required_argument, NULL, 'i' },
	{ "whole", no_argument, NULL, 'w' },
	{ "file", required_argument, NULL, 'F' },
	{ "original", no_argument, NULL, O_ORIGINAL },
	{ "output", required_argument, NULL, 'o' },
	{ "plain", no_argument, NULL, 'p' },
	{ "ttl", required_argument, NULL, O_TTL },
	{ "pin-file", required_argument, NULL, O_PIN_FILE },
	{ "message", required_argument, NULL, 'm' },
	{ "count", required_argument, NULL, 'n' },
	{ "from", required_argument, NULL, 'f' },
	{ "sync", no_argument, NULL, 's' },
	{ "remote", no_argument, NULL, 'r' },
	{ "all", no_argument, NULL, 'a' },
	{ "receipts", no_argument, NULL, O_RECEIPTS },
	{ "no-receipts", no_argument, NULL, O_NO_RECEIPTS },
	{ "qr", no_argument, NULL, O_QR },
	{ "token", required_argument, NULL, 't' },
	{ "name", required_argument, NULL, 'N' },
	{ "gateway", required_argument, NULL, 'g' },
	{ "ca", required_argument, NULL, O_CA },
	{ "help", no_argument, NULL, 'h' },
	{ NULL, 0, NULL, 0 },
};

/* 0, or the exit status + 1. */
static int parse(struct options *o, int argc, char **argv)
{
	int c;

	while ((c = getopt_long(argc, argv, "H:jqT:i:wF:o:pm:n:f:srat:N:g:h", longs, NULL)) != -1) {
		switch (c) {
		case 'H':
			o->home = optarg;
			break;
		case 'j':
			o->json = true;
			break;
		case 'q':
			o->quiet = true;
			break;
		case 'T':
			if (!seconds(optarg, &o->timeout_s))
				return APP_USAGE + 1;
			break;
		case 'i':
			o->id = optarg;
			break;
		case 'w':
			o->multiline = true;
			break;
		case 'F':
			if (o->n_files == OPTIONS_FILES_MAX)
				return app_usage("at most %d files", OPTIONS_FILES_MAX) + 1;
			o->file[o->n_files++] = optarg;
			break;
		case O_ORIGINAL:
			o->original = true;
			break;
		case O_TTL:
			if (!life(optarg, &o->ttl_s))
				return APP_USAGE + 1;
			break;
		case 'o':
			o->output = optarg;
			break;
		case 'p':
			o->plain = true;
			break;
		case O_PIN_FILE:
			o->pin_file = optarg;
			break;
		case 'm':
			o->message = optarg;
			break;
		case 'n':
			if (!number("--count", optarg, &o->count))
				return APP_USAGE + 1;
			break;
		case 'f':
			if (!number("--from", optarg, &o->from))
				return APP_USAGE + 1;
			o->has_from = true;
			break;
		case 's':
			o->sync = true;
			break;
		case 'r':
			o->remote = true;
			break;
		case 'a':
			o->all = true;
			break;
		case O_RECEIPTS:
			o->receipts = true;
			break;
		case O_NO_RECEIPTS:
			o->no_receipts = true;
			break;
		case O_QR:
			o->qr = true;
			break;
		case 't':
			o->token = optarg;
			break;
		case 'N':
			o->name = optarg;
			break;
		case 'g':
			if (o->n_gateways == PROFILE_GATEWAYS_MAX)
				return app_usage("at most 8 gateways") + 1;
			o->gateway[o->n_gateways++] = optarg;
			break;
		case O_CA:
			o->ca = optarg;
			break;
		case 'h':
			usage(stdout);
			return APP_OK + 1;
		default:
			return APP_USAGE + 1;
		}
	}
	return 0;
}

int main(int argc, char **argv)
{
	struct options o = { .timeout_s = -1, .home = getenv("QUIPU_HOME") };
	const char *user = getenv("HOME");
	char *home = NULL;
	int rv = parse(&o, argc, argv);
	struct err e;
	size_t i;

	stdfd_reserve();
	if (rv)
		return rv - 1;
	if (optind == argc) {
		usage(stderr);
		return APP_USAGE;
	}
	if (gateway_urls_check(o.gateway, o.n_gateways, &e))
		return app_usage("cannot use --gateway %s", e.msg);
	if (!o.home || !*o.home)
		o.home = home = xasprintf("%s/.quipu", user ? user : ".");
	signal(SIGPIPE, SIG_IGN);
	rv = -1;
	for (i = 0; i < N_COMMANDS && rv < 0; i++)
		if (strcmp(commands[i].name, argv[optind]) == 0)
			rv = commands[i].run(&o, argc - optind, argv + optind);
	if (rv < 0)
		rv = app_usage("no command \"%s\"", argv[optind]);
	free(home);
	if (fflush(stdout) || ferror(stdout)) {
		perror("quipu: output");
		return rv ? rv : APP_FAILED;
	}
	return rv;
}
