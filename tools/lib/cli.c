/* The command-line parser that Quipu's programs share.
 *
 * Options may precede the command that gives them their meaning, so parsing has two steps:
 * collect the options with getopt_long(3) while looking up the command in the other words, and
 * then validate and store each option. */
#include "tools/lib/cli.h"

#include "base/alloc.h"
#include "base/assert.h"
#include "base/version.h"
#include "tools/lib/cli_help.h"

#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#define OPTIONS_MAX 128 /* rows in a program's option table */
#define WORD_MAX 40	/* longest word that is compared for a suggestion */

/* Return values of getopt_long(). The long option in row i of the table yields OPT_TABLE + i. */
enum { OPT_WORD = 1, OPT_HELP = 256, OPT_VERSION, OPT_TABLE };

/* One occurrence of an option on the command line. */
struct occurrence {
	const char *name, *value;
};

struct scan {
	struct occurrence *options;
	size_t n_options;
	char **words; /* the command's name and its arguments, moved to the start of argv */
	int n_words, n_args;
	const char *misplaced; /* a word of the free text that spells an option */
	bool help, version;
	const char *help_format;
	/* The first option that getopt_long() rejected, reported once the command is known. */
	int error;		/* '?' or ':', or 0 if all options were valid */
	int error_code;		/* optopt; 0 for an unknown long option */
	const char *error_word; /* meaningful only for a long option */
};

/* Kept after cli_parse() returns, for cli_usage_error(). */
static const struct cli_program *program;
static const struct cli_command *command;

int cli_usage_error(const char *fmt, ...)
{
	va_list ap;

	fprintf(stderr, "%s: ", program->name);
	va_start(ap, fmt);
	vfprintf(stderr, fmt, ap);
	va_end(ap);
	fprintf(stderr, " (see \"%s%s%s --help\")\n", program->name, command ? " " : "",
		command ? command->name : "");
	return CLI_EXIT_USAGE;
}

int cli_parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *value, struct err *e)
{
	char *end;
	uint64_t n;

	errno = 0;
	n = strtoull(text, &end, 10);
	if (errno || *text < '0' || *text > '9' || *end || n < min || n > max)
		return err_set(e, ERR_INVALID, "expected a number from %" PRIu64 " to %" PRIu64,
			       min, max);
	*value = n;
	return 0;
}

int cli_list_add(struct cli_list *list, const char *value, unsigned limit, struct err *e)
{
	AN(limit <= CLI_LIST_MAX);
	if (list->n == limit)
		return err_set(e, ERR_INVALID, "the option can be given at most %u times", limit);
	list->items[list->n++] = value;
	return 0;
}

/* ---- Suggestions ---- */

struct suggestion {
	const char *typed;
	const char *best; /* NULL until a similar candidate is found */
	size_t distance;
};

/* Returns the restricted Damerau-Levenshtein distance: the number of insertions, deletions,
 * substitutions and swaps of adjacent characters that turn `a` into `b`. */
static size_t edit_distance(const char *a, const char *b)
{
	size_t d[WORD_MAX + 1][WORD_MAX + 1], n = strlen(a), m = strlen(b);

	if (n > WORD_MAX || m > WORD_MAX)
		return SIZE_MAX;
	for (size_t i = 0; i <= n; i++) {
		for (size_t j = 0; j <= m; j++) {
			if (!i || !j) {
				d[i][j] = i + j;
				continue;
			}
			d[i][j] = MIN(d[i - 1][j], d[i][j - 1]) + 1;
			d[i][j] = MIN(d[i][j], d[i - 1][j - 1] + (a[i - 1] != b[j - 1]));
			if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
				d[i][j] = MIN(d[i][j], d[i - 2][j - 2] + 1);
		}
	}
	return d[n][m];
}

static void consider_candidate(struct suggestion *s, const char *candidate)
{
	size_t len = strlen(s->typed), distance = edit_distance(s->typed, candidate);
	bool is_prefix = len >= 2 && strncmp(s->typed, candidate, len) == 0;

	if (!is_prefix && distance > (len > 4 ? 2 : 1))
		return;
	if (!s->best || distance < s->distance) {
		s->best = candidate;
		s->distance = distance;
	}
}

static int reject_command(const char *word)
{
	struct suggestion s = { .typed = word };

	for (const struct cli_command *c = program->commands; c->name; c++) {
		const char *name = cli_subcommand_name(command, c);

		if (name)
			consider_candidate(&s, name);
	}
	if (!command)
		consider_candidate(&s, "help");
	if (s.best)
		return cli_usage_error("unknown command \"%s\"; did you mean \"%s\"?", word,
				       s.best);
	return cli_usage_error("unknown command \"%s\"", word);
}

static int reject_option(const struct scan *scan)
{
	char name[2 * WORD_MAX];
	struct suggestion s = { .typed = name };

	if (scan->error == ':')
		return cli_usage_error("option %s requires a value", scan->error_word);
	if (scan->error_code && scan->error_code < OPT_HELP)
		return cli_usage_error("unknown option -%c", scan->error_code);
	snprintf(name, sizeof name, "%s", scan->error_word + strlen("--"));
	name[strcspn(name, "=")] = 0;
	if (scan->error_code)
		return cli_usage_error("option --%s does not take a value", name);
	for (const struct cli_option *o = program->options; o->name; o++) {
		if (command && !cli_accepts_option(program, command, o))
			continue;
		/* getopt_long() accepts unique prefixes, so this one matches several options. */
		if (*name && strncmp(o->name, name, strlen(name)) == 0)
			return cli_usage_error("option --%s is ambiguous; did you mean --%s?", name,
					       o->name);
		consider_candidate(&s, o->name);
	}
	consider_candidate(&s, "help");
	consider_candidate(&s, "version");
	if (s.best)
		return cli_usage_error("unknown option --%s; did you mean --%s?", name, s.best);
	return cli_usage_error("unknown option --%s", name);
}

/* ---- Options ---- */

/* Appends the program's options to the zero-filled tables for getopt_long(). */
static void fill_getopt_tables(struct option *longs, char *letters)
{
	for (int i = 0; program->options[i].name; i++) {
		const struct cli_option *o = &program->options[i];
		struct option *slot = longs;

		AN(i < OPTIONS_MAX);
		while (slot->name && strcmp(slot->name, o->name) != 0)
			slot++;
		*slot = (struct option){ o->name, o->value ? required_argument : no_argument, NULL,
					 OPT_TABLE + i };
		if (!o->letter)
			continue;
		*letters++ = o->letter;
		if (o->value)
			*letters++ = ':';
	}
}

/* Records the option for which getopt_long() returned `code`. */
static void record_option(struct scan *scan, int code)
{
	const struct cli_option *o = program->options;

	while (code != o->letter && code != OPT_TABLE + (o - program->options))
		o++;
	AN(o->name);
	scan->options = xrealloc(scan->options, (scan->n_options + 1) * sizeof *scan->options);
	scan->options[scan->n_options++] = (struct occurrence){ o->name, optarg };
}

static int store_value(const struct cli_option *o, const char *value, void *settings, struct err *e)
{
	void *field = (char *)settings + o->offset;
	uint64_t n = 0;

	switch (o->type) {
	case CLI_TYPE_FLAG:
		AN(o->size == sizeof(bool));
		*(bool *)field = true;
		break;
	case CLI_TYPE_STRING:
		AN(o->size == sizeof value);
		*(const char **)field = value;
		break;
	case CLI_TYPE_NUMBER:
		AN(o->size == sizeof n || (o->size == sizeof(uint32_t) && o->max <= UINT32_MAX));
		if (cli_parse_number(value, o->min, o->max, &n, e))
			return ERR_INVALID;
		if (o->size == sizeof n)
			*(uint64_t *)field = n;
		else
			*(uint32_t *)field = (uint32_t)n;
		break;
	case CLI_TYPE_LIST:
		return cli_list_add(field, value, (unsigned)o->max, e);
	case CLI_TYPE_CUSTOM:
		return o->parse(settings, value, e);
	}
	return 0;
}

static int apply_option(const struct occurrence *given, void *settings)
{
	struct err e = { 0 };

	for (const struct cli_option *o = program->options; o->name; o++) {
		if (strcmp(o->name, given->name) != 0 || !cli_accepts_option(program, command, o))
			continue;
		if (!store_value(o, given->value, o->settings ? o->settings : settings, &e))
			return 0;
		if (!o->value)
			return cli_usage_error("cannot use --%s: %s", o->name, e.msg);
		return cli_usage_error("invalid value \"%s\" for --%s: %s", given->value, o->name,
				       e.msg);
	}
	return cli_usage_error("option --%s does not apply to this command", given->name);
}

/* ---- Commands and arguments ---- */

/* Returns the current command's subcommand named `word`, or its first one if `word` is NULL. */
static const struct cli_command *find_subcommand(const char *word)
{
	for (const struct cli_command *c = program->commands; c && c->name; c++) {
		const char *name = cli_subcommand_name(command, c);

		if (name && (!word || strcmp(name, word) == 0))
			return c;
	}
	return NULL;
}

/* Records a word that is not an option. A leading "help" and the longest sequence of words that
 * names a command are not arguments. */
static void record_word(struct scan *scan, char *word)
{
	const struct cli_command *next = scan->n_args ? NULL : find_subcommand(word);

	scan->words[scan->n_words++] = word;
	if (next)
		command = next;
	else if (program->commands && !command && !scan->n_args && strcmp(word, "help") == 0)
		scan->help = true;
	else
		scan->n_args++;
}

/* Returns true if `word` is "-x", "--name" or "--name=value" for an option of the command. */
static bool spells_option(const char *word)
{
	size_t len = strcspn(word, "=");

	if (word[0] != '-')
		return false;
	for (const struct cli_option *o = program->options; o->name; o++) {
		if (!cli_accepts_option(program, command, o))
			continue;
		if (o->letter && word[1] == o->letter && !word[2])
			return true;
		if (word[1] == '-' && len - 2 == strlen(o->name) &&
		    strncmp(word + 2, o->name, len - 2) == 0)
			return true;
	}
	return strcmp(word, "--help") == 0 || strcmp(word, "-h") == 0;
}

/* Records the free text. A "--" that nothing follows is the text itself. */
static void scan_text(struct scan *scan, char **text)
{
	bool forced = text[0] && text[1] && strcmp(text[0], "--") == 0;

	if (!scan->n_args && text[0] && !text[1] &&
	    (strcmp(text[0], "--help") == 0 || strcmp(text[0], "-h") == 0)) {
		scan->help = true;
		return;
	}
	for (text += forced; *text; text++) {
		if (!forced && !scan->misplaced && spells_option(*text))
			scan->misplaced = *text;
		record_word(scan, *text);
	}
}

/* Separates the options from the other words, and finds the command. */
static void scan_arguments(struct scan *scan, int argc, char **argv)
{
	struct option longs[OPTIONS_MAX + 3] = {
		{ "help", optional_argument, NULL, OPT_HELP },
		{ "version", no_argument, NULL, OPT_VERSION },
	};
	char letters[2 * OPTIONS_MAX + 4] = "-:h"; /* "-" yields OPT_WORD for other words */
	int code;

	fill_getopt_tables(longs, letters + strlen(letters));
	while ((code = getopt_long(argc, argv, letters, longs, NULL)) != -1) {
		if (code == OPT_WORD) {
			record_word(scan, optarg);
			if (command && command->text_from == scan->n_args + 1) {
				scan_text(scan, argv + optind);
				return;
			}
		} else if (code == 'h' || code == OPT_HELP) {
			scan->help = true;
			scan->help_format = optarg;
		} else if (code == OPT_VERSION) {
			scan->version = true;
		} else if (code != '?' && code != ':') {
			record_option(scan, code);
		} else if (!scan->error) {
			scan->error = code;
			scan->error_code = optopt;
			scan->error_word = argv[optind - 1];
		}
	}
	while (optind < argc) /* the words after "--" */
		record_word(scan, argv[optind++]);
}

static int reject_misplaced_option(const char *word)
{
	AN(command); /* only a command has free text */
	bool after_command = command->text_from > 1;
	const char *before = after_command ? command->args : command->name;

	return cli_usage_error("\"%.*s\" is ambiguous here: put options before %s%.*s, or put -- "
			       "before the text to use it as written",
			       (int)strcspn(word, "="), word, after_command ? "" : "the word ",
			       (int)strcspn(before, " "), before);
}

static int check_argument_count(const struct cli_call *call, const char *synopsis)
{
	int min = 0, max = 0, depth = 0;

	for (const char *p = synopsis; *p; p++) {
		depth += (*p == '[') - (*p == ']');
		if (p == synopsis || p[-1] == ' ') {
			min += depth == 0;
			max++;
		}
	}
	if (call->argc < min)
		return cli_usage_error("missing argument: expected %s", synopsis);
	if (call->argc <= max || strstr(synopsis, "..."))
		return 0;
	if (find_subcommand(NULL))
		return reject_command(call->argv[0]);
	return cli_usage_error("unexpected argument \"%s\"", call->argv[max]);
}

/* Handles --version and --help. Returns the exit status. */
static int print_information(const struct scan *scan)
{
	const char *format = scan->help_format;

	if (scan->version)
		printf("%s %s\n", program->name, QUIPU_VERSION);
	else if (!format)
		cli_print_help(stdout, program, command);
	else if (strcmp(format, "man") == 0)
		cli_print_man(stdout, program);
	else if (strcmp(format, "markdown") == 0)
		cli_print_markdown(stdout, program);
	else if (strcmp(format, "bash") == 0)
		cli_print_completion(stdout, program);
	else
		return cli_usage_error("unknown help format \"%s\": expected man, markdown or bash",
				       format);
	if (fflush(stdout) == 0 && !ferror(stdout))
		return EXIT_SUCCESS;
	fprintf(stderr, "%s: cannot write to standard output: %s\n", program->name,
		strerror(errno));
	return EXIT_FAILURE;
}

/* Validates the command line and stores the options, or prints help. Returns an exit status. */
static int process_call(const struct cli_call *call, const struct scan *scan, void *settings)
{
	bool needs_command = program->commands && !(command && command->handler);
	const char *synopsis = command ? command->args : program->args;

	if (scan->error)
		return reject_option(scan);
	if (scan->misplaced)
		return reject_misplaced_option(scan->misplaced);
	if (needs_command && call->argc > 0)
		return reject_command(call->argv[0]);
	/* Otherwise, a stray --version among the arguments would skip the command silently. */
	if (scan->version && command)
		return cli_usage_error("option --version does not apply to this command");
	if (scan->help || scan->version)
		return print_information(scan);
	if (needs_command) {
		cli_print_help(stderr, program, command);
		return CLI_EXIT_USAGE;
	}
	for (size_t i = 0; i < scan->n_options; i++)
		if (apply_option(&scan->options[i], settings))
			return CLI_EXIT_USAGE;
	return check_argument_count(call, synopsis ? synopsis : "");
}

struct cli_call cli_parse(const struct cli_program *definition, int argc, char **argv,
			  void *settings)
{
	struct scan scan = { .words = argv + 1 };
	struct cli_call call;
	int status;

	program = definition;
	scan_arguments(&scan, argc, argv);
	scan.words[scan.n_words] = NULL;
	call = (struct cli_call){ command, scan.n_args, scan.words + scan.n_words - scan.n_args };
	status = process_call(&call, &scan, settings);
	free(scan.options);
	if (status || scan.help || scan.version)
		exit(status);
	return call;
}
