/* Table-driven command-line parsing with git's conventions, built on getopt_long(3).
 *
 * A program declares its options and commands in a struct cli_program and calls cli_parse().
 * The tables drive parsing, validation and suggestions after a typo, and they provide:
 *
 *   PROGRAM --help                     the top-level commands, by section
 *   PROGRAM COMMAND --help             one command, with its options and examples
 *   PROGRAM help COMMAND               the same
 *   PROGRAM --version
 *   PROGRAM --help=man|markdown|bash   a man page, a reference page or a completion script
 *
 * Help texts are plain text and are wrapped on output. A newline starts a new paragraph.
 * See tools/quipu-bench/main.c for a program with commands, and tools/quipu-dump/main.c for
 * one without. */
#ifndef QUIPU_TOOLS_LIB_CLI_H
#define QUIPU_TOOLS_LIB_CLI_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

#define CLI_EXIT_USAGE 2 /* exit status for an invalid command line */
#define CLI_LIST_MAX 64

enum cli_type { CLI_TYPE_FLAG, CLI_TYPE_STRING, CLI_TYPE_NUMBER, CLI_TYPE_LIST, CLI_TYPE_CUSTOM };

/* The values of a repeated option. They point into argv. */
struct cli_list {
	const char *items[CLI_LIST_MAX];
	unsigned n;
};

/* One option. For example:
 *
 *   { "ttl", 't', "SECONDS", "Token lifetime.", CLI_NUMBER(struct options, ttl_s, 1, 3600) } */
struct cli_option {
	const char *name;  /* long name, without the dashes */
	char letter;	   /* short name, or 0 */
	const char *value; /* name of the value in the help, or NULL if the option takes none */
	const char *help;  /* full sentences, including the default */
	bool global;	   /* accepted by every command; implied in a program without commands */
	/* The key by which cli_command.options refers to this row; defaults to `name`. An option
	 * whose meaning depends on the command has one row per meaning. These rows have different
	 * IDs but the same name and letter, and either all or none of them take a value. */
	const char *id;
	void *settings; /* if set, receives the value instead of the settings of cli_parse() */

	/* Set the remaining fields with one of the macros below. */
	enum cli_type type;
	size_t offset, size;
	uint64_t min, max;
	int (*parse)(void *settings, const char *value, struct err *e);
};

#define CLI_FIELD(T, field) .offset = offsetof(T, field), .size = sizeof(((T *)0)->field)

/* Sets a bool field of the settings struct T to true. */
#define CLI_FLAG(T, field) .type = CLI_TYPE_FLAG, CLI_FIELD(T, field)
/* Points a `const char *` field at the value in argv. */
#define CLI_STRING(T, field) .type = CLI_TYPE_STRING, CLI_FIELD(T, field)
/* Stores a decimal number from `low` to `high` in an unsigned field of 32 or 64 bits. */
#define CLI_NUMBER(T, field, low, high) \
	.type = CLI_TYPE_NUMBER, CLI_FIELD(T, field), .min = (low), .max = (high)
/* Appends the value to a struct cli_list, up to `limit` <= CLI_LIST_MAX times. */
#define CLI_LIST(T, field, limit) .type = CLI_TYPE_LIST, CLI_FIELD(T, field), .max = (limit)
/* Calls `fn` for each occurrence, in command-line order. `fn` returns 0, or an error whose
 * message is printed after `invalid value "VALUE" for --NAME: `. */
#define CLI_CUSTOM(fn) .type = CLI_TYPE_CUSTOM, .parse = (fn)

/* One command. A subcommand has a name of several words, such as "node add". Its parent ("node")
 * needs a row too, which has no handler unless the parent is also a command by itself. */
struct cli_command {
	const char *name;
	/* Synopsis of the arguments, such as "SHARD [NODE...]", or "". The parser enforces their
	 * number: words in brackets are optional, and "..." removes the upper limit. */
	const char *args;
	const char *summary;	 /* imperative, at most 60 characters, no final period */
	void (*handler)(void);	 /* set with CLI_HANDLER */
	const char *options;	 /* space-separated IDs of the accepted non-global options */
	const char *description; /* optional details that follow the summary */
	const char *example;	 /* complete shell commands, one per line */
	const char *section;	 /* if set, this row starts a new section of the overview */
	/* If not 0, the position, from 1, of the first argument that is free text, such as a
	 * message. From there on nothing is parsed as an option. See cli_parse(). */
	int text_from;
	int tag; /* for the program's own use */
};

/* Stores `fn` after checking that it has the function pointer type T. Each program chooses its
 * own handler type, and casts cli_command.handler back to T to call it. */
#define CLI_HANDLER(T, fn) .handler = (void (*)(void)) _Generic((fn), T: (fn))

/* Both tables end with a zeroed row. */
struct cli_program {
	const char *name;
	const char *summary;	 /* as in struct cli_command */
	const char *description; /* optional */
	const char *args;	 /* synopsis of the arguments of a program without commands */
	const char *example;	 /* optional in a program with commands */
	const char *exit_status; /* one line per status: the number, a space and the meaning */
	const struct cli_option *options;
	const struct cli_command *commands; /* NULL if the program has no commands */
};

/* A parsed command line. */
struct cli_call {
	const struct cli_command *command; /* NULL if the program has no commands */
	int argc;			   /* number of arguments after the command's name */
	char **argv;			   /* those arguments, terminated by NULL */
};

/* Parses the arguments of main() and stores option values in `settings`, which the caller has
 * filled with defaults. Options may appear anywhere before "--"; argv is reordered.
 *
 * Options must also precede any free text. A word of the text that spells one of the command's
 * options is probably a misplaced option, so it is a usage error unless "--" precedes the text.
 *
 * Returns only if the program should run. Exits with status 0 after printing help or the version,
 * and with CLI_EXIT_USAGE after reporting an error. Call once; `definition` must be static. */
struct cli_call cli_parse(const struct cli_program *definition, int argc, char **argv,
			  void *settings);

/* Reports a usage error that the caller detected after cli_parse(). Prints one line to stderr,
 * which refers to the help of the current command, and returns CLI_EXIT_USAGE. */
int cli_usage_error(const char *fmt, ...) __attribute__((format(printf, 1, 2)));

/* Appends a value. Returns 0, or ERR_INVALID if the list already has `limit` values. */
int cli_list_add(struct cli_list *list, const char *value, unsigned limit, struct err *e);

/* Parses a decimal number from `min` to `max` inclusive. Returns 0 or ERR_INVALID. */
int cli_parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *value, struct err *e);

#endif
