/* Generates help texts, man pages, Markdown pages and bash completion from command-line tables.
 *
 * The three documentation formats have the same structure. They differ only in how they render
 * four elements: headings, paragraphs, code blocks and list items. */
#include "tools/lib/cli_help.h"

#include "base/version.h"

#include <ctype.h>
#include <string.h>

#define LINE_WIDTH 80
#define TERM_MAX 200 /* buffer size for a synopsis or the term of a list item */

/* Columns at which the descriptions of list items start in terminal output. */
#define STATUS_COLUMN 5
#define COMMAND_COLUMN 18
#define OPTION_COLUMN 26

enum format { TERMINAL, MAN, MARKDOWN };

struct page {
	FILE *out;
	enum format format;
	const struct cli_program *program;
};

const char *cli_subcommand_name(const struct cli_command *parent, const struct cli_command *command)
{
	const char *name = command->name;

	if (parent) {
		size_t len = strlen(parent->name);

		if (strncmp(name, parent->name, len) != 0 || name[len] != ' ')
			return NULL;
		name += len + 1;
	}
	return strchr(name, ' ') ? NULL : name;
}

/* Returns the start of the next field, or the end of the string after the last field. */
static const char *next_field(const char *text, const char *separators)
{
	text += strcspn(text, separators);
	return text + strspn(text, separators);
}

bool cli_accepts_option(const struct cli_program *program, const struct cli_command *command,
			const struct cli_option *option)
{
	const char *id = option->id ? option->id : option->name;

	if (option->global || !program->commands)
		return true;
	for (const char *p = command ? command->options : NULL; p && *p; p = next_field(p, " "))
		if (strcspn(p, " ") == strlen(id) && strncmp(p, id, strlen(id)) == 0)
			return true;
	return false;
}

/* ---- Elements ---- */

/* Prints `text` up to its first newline, escaping the markup characters of the format. */
static void print_escaped(const struct page *page, const char *text)
{
	const char *special = page->format == MAN ? "-" : "\\*<[`";

	if (page->format == MAN)
		fputs("\\&", page->out); /* keeps a leading period from starting a request */
	for (; *text && *text != '\n'; text++) {
		if (page->format == MAN && (*text == '\\' || *text == '\''))
			fputs(*text == '\\' ? "\\e" : "\\(aq", page->out);
		else
			fprintf(page->out, "%s%c", strchr(special, *text) ? "\\" : "", *text);
	}
	fputc('\n', page->out);
}

/* Prints `text` up to its first newline, wrapping it. The cursor must be at column `indent`. */
static void print_wrapped(FILE *out, const char *text, int indent)
{
	int column = indent;

	while (*text && *text != '\n') {
		int len = (int)strcspn(text, " \n");

		if (column > indent && column + 1 + len > LINE_WIDTH) {
			fprintf(out, "\n%*s", indent, "");
			column = indent;
		}
		column += fprintf(out, "%s%.*s", column > indent ? " " : "", len, text);
		text += len + strspn(text + len, " ");
	}
	fputc('\n', out);
}

/* Level 1 is a section, level 2 a command, and level 3 a part of a command's description. */
static void print_heading(const struct page *page, int level, const char *title)
{
	if (page->format == TERMINAL) {
		fprintf(page->out, "\n%s:\n", title);
	} else if (page->format == MARKDOWN && level == 3) {
		fprintf(page->out, "\n%s:\n\n", title);
	} else if (page->format == MARKDOWN) {
		fprintf(page->out, "\n%s %s\n\n", level == 1 ? "##" : "###", title);
	} else if (level == 1) {
		fputs(".SH ", page->out);
		for (; *title; title++)
			fputc(toupper((unsigned char)*title), page->out);
		fputc('\n', page->out);
	} else {
		fputs(level == 2 ? ".SS " : ".PP\n.I ", page->out);
		print_escaped(page, title);
	}
}

static void print_paragraphs(const struct page *page, const char *text)
{
	for (; text && *text; text = next_field(text, "\n")) {
		fputs(page->format == MAN ? ".PP\n" : "\n", page->out);
		if (page->format == TERMINAL)
			print_wrapped(page->out, text, 0);
		else
			print_escaped(page, text);
	}
}

static void print_code(const struct page *page, const char *text)
{
	if (page->format == MAN)
		fputs(".PP\n.EX\n", page->out);
	for (; *text; text = next_field(text, "\n")) {
		if (page->format == MAN)
			print_escaped(page, text);
		else
			fprintf(page->out, "%*s%.*s\n", page->format == MARKDOWN ? 4 : 2, "",
				(int)strcspn(text, "\n"), text);
	}
	if (page->format == MAN)
		fputs(".EE\n", page->out);
}

static void print_item(const struct page *page, const char *term, const char *text, int column)
{
	if (page->format == MAN) {
		fputs(".TP\n.B ", page->out);
		print_escaped(page, term + strspn(term, " "));
		print_escaped(page, text);
	} else if (page->format == MARKDOWN) {
		fprintf(page->out, "- `%s`: ", term + strspn(term, " "));
		print_escaped(page, text);
	} else {
		int width = fprintf(page->out, "  %s", term);

		if (width + 2 > column)
			fprintf(page->out, "\n%*s", column, "");
		else
			fprintf(page->out, "%*s", column - width, "");
		print_wrapped(page->out, text, column);
	}
}

/* ---- Parts of a page ---- */

static void print_synopsis(const struct page *page, const struct cli_command *command)
{
	const char *args = command ? command->args : page->program->args;
	char line[TERM_MAX];

	if (page->program->commands && !(command && command->handler))
		args = "COMMAND [ARGUMENTS]";
	snprintf(line, sizeof line, "%s%s%s%s%s%s", page->program->name, command ? " " : "",
		 command ? command->name : "",
		 command && command->text_from == 1 ? "" : " [OPTIONS]", args && *args ? " " : "",
		 args ? args : "");
	if (page->format == TERMINAL)
		fprintf(page->out, "usage: %s\n", line);
	else
		print_code(page, line);
}

static void print_description(const struct page *page, const struct cli_command *command)
{
	char summary[TERM_MAX];

	snprintf(summary, sizeof summary, "%s.",
		 command ? command->summary : page->program->summary);
	print_paragraphs(page, summary);
	print_paragraphs(page, command ? command->description : page->program->description);
	if (command && command->text_from == 1)
		print_paragraphs(page, "Options must precede the command's name. Put -- before "
				       "arguments that could be mistaken for options.");
	else if (command && command->text_from)
		print_paragraphs(page, "Options must precede the arguments. Put -- before text "
				       "that could be mistaken for options.");
}

static void print_subcommands(const struct page *page, const struct cli_command *parent)
{
	bool first = true;

	for (const struct cli_command *c = page->program->commands; c && c->name; c++) {
		const char *name = cli_subcommand_name(parent, c);

		if (!name)
			continue;
		if (first || c->section)
			print_heading(page, 3, c->section ? c->section : "Commands");
		first = false;
		print_item(page, name, c->summary, COMMAND_COLUMN);
	}
}

static void print_option(const struct page *page, const struct cli_option *o)
{
	char term[TERM_MAX], letter[] = { '-', o->letter, ',', 0 };

	snprintf(term, sizeof term, "%3s --%s%s%s", o->letter ? letter : "", o->name,
		 o->value ? " " : "", o->value ? o->value : "");
	print_item(page, term, o->help, OPTION_COLUMN);
}

static void print_command_options(const struct page *page, const struct cli_command *command)
{
	if (!command->options || !*command->options)
		return;
	print_heading(page, 3, "Options");
	for (const struct cli_option *o = page->program->options; o->name; o++)
		if (!o->global && cli_accepts_option(page->program, command, o))
			print_option(page, o);
}

static void print_global_options(const struct page *page, const struct cli_command *command)
{
	print_heading(page, 1, page->program->commands ? "Global options" : "Options");
	for (const struct cli_option *o = page->program->options; o->name; o++)
		if (cli_accepts_option(page->program, NULL, o))
			print_option(page, o);
	print_item(page, "-h, --help", "Show help and exit.", OPTION_COLUMN);
	if (page->format != TERMINAL)
		print_item(page, "--help=FORMAT",
			   "Print this page (man, markdown) or a completion script (bash).", 0);
	if (!command)
		print_item(page, "    --version", "Show the version and exit.", OPTION_COLUMN);
}

static void print_examples(const struct page *page, const struct cli_command *command)
{
	const char *example = command ? command->example : page->program->example;

	if (!example)
		return;
	print_heading(page, command ? 3 : 1, strchr(example, '\n') ? "Examples" : "Example");
	print_code(page, example);
}

static void print_exit_status(const struct page *page)
{
	const char *line = page->program->exit_status;
	char number[8];

	if (line)
		print_heading(page, 1, "Exit status");
	for (; line && *line; line = next_field(line, "\n")) {
		snprintf(number, sizeof number, "%.*s", (int)strcspn(line, " "), line);
		print_item(page, number, next_field(line, " "), STATUS_COLUMN);
	}
}

/* ---- Pages ---- */

void cli_print_help(FILE *out, const struct cli_program *program, const struct cli_command *command)
{
	const struct page page = { out, TERMINAL, program };

	print_synopsis(&page, command);
	print_description(&page, command);
	print_subcommands(&page, command);
	if (command)
		print_command_options(&page, command);
	print_global_options(&page, command);
	print_examples(&page, command);
	if (!program->commands)
		print_exit_status(&page);
	else if (!command || !command->handler)
		fprintf(out,
			"\nRun \"%s help %s%sCOMMAND\" for a command's options and examples.\n",
			program->name, command ? command->name : "", command ? " " : "");
}

static void print_reference(const struct page *page)
{
	char title[TERM_MAX];

	print_heading(page, 1, "Synopsis");
	print_synopsis(page, NULL);
	if (page->format == MAN)
		print_heading(page, 1, "Description");
	print_description(page, NULL);
	print_subcommands(page, NULL);
	print_global_options(page, NULL);
	print_examples(page, NULL);
	print_exit_status(page);
	for (const struct cli_command *c = page->program->commands; c && c->name; c++) {
		if (c->section || c == page->program->commands)
			print_heading(page, 1, c->section ? c->section : "Commands");
		snprintf(title, sizeof title, "%s %s", page->program->name, c->name);
		print_heading(page, 2, title);
		print_synopsis(page, c);
		print_description(page, c);
		print_subcommands(page, c);
		print_command_options(page, c);
		print_examples(page, c);
	}
}

void cli_print_man(FILE *out, const struct cli_program *program)
{
	const struct page page = { out, MAN, program };

	fprintf(out, ".TH %s 1 \"\" \"Quipu %s\" \"Quipu Manual\"\n.nh\n.ad l\n", program->name,
		QUIPU_VERSION);
	fprintf(out, ".SH NAME\n%s \\- ", program->name);
	print_escaped(&page, program->summary);
	print_reference(&page);
}

void cli_print_markdown(FILE *out, const struct cli_program *program)
{
	const struct page page = { out, MARKDOWN, program };

	fprintf(out, "# %s\n\nThis page is generated by `make docs`. Do not edit it.\n",
		program->name);
	print_reference(&page);
}

/* ---- Bash completion ---- */

/* The end of the completion function. It finds the command among the words before the cursor.
 * If it leaves COMPREPLY empty, bash completes file names. Bash splits "--name=value" and
 * "host:port" into three words each. */
static const char completion_logic[] =
	"\tlocal path=/ current=${COMP_WORDS[COMP_CWORD]} word i in_value= has_argument=\n"
	"\tCOMPREPLY=()\n"
	"\tfor ((i = 1; i < COMP_CWORD; i++)); do\n"
	"\t\tword=${COMP_WORDS[i]}\n"
	"\t\tif [[ $word == [=:] ]]; then in_value=1\n"
	"\t\telif [[ $in_value ]]; then in_value=\n"
	"\t\telif [[ \"$takes_value \" == *\" $word \"* ]]; then in_value=1\n"
	"\t\telif [[ $word == -* || $has_argument || $path$word == /help ]]; then :\n"
	"\t\telif [[ \"${commands[$path]} \" == *\" $word \"* ]]; then path+=\"$word \"\n"
	"\t\telse has_argument=1\n"
	"\t\tfi\n"
	"\tdone\n"
	"\tif [[ ! $in_value && $current == -* ]]; then\n"
	"\t\tCOMPREPLY=($(compgen -W \"${options[$path]}\" -- \"$current\"))\n"
	"\telif [[ ! $in_value && ! $has_argument ]]; then\n"
	"\t\tCOMPREPLY=($(compgen -W \"${commands[$path]}\" -- \"$current\"))\n"
	"\tfi\n"
	"}\n";

/* Prints the subcommands and options that may follow `command`. */
static void print_candidates(FILE *out, const struct cli_program *program,
			     const struct cli_command *command)
{
	char path[TERM_MAX] = "/";

	if (command)
		snprintf(path, sizeof path, "/%s ", command->name);
	fprintf(out, "\tcommands['%s']='%s", path, program->commands && !command ? " help" : "");
	for (const struct cli_command *c = program->commands; c && c->name; c++) {
		const char *name = cli_subcommand_name(command, c);

		if (name)
			fprintf(out, " %s", name);
	}
	fprintf(out, "'\n\toptions['%s']='--help%s", path, command ? "" : " --version");
	for (const struct cli_option *o = program->options; o->name; o++)
		if (cli_accepts_option(program, command, o))
			fprintf(out, " --%s", o->name);
	fputs("'\n", out);
}

void cli_print_completion(FILE *out, const struct cli_program *program)
{
	fprintf(out, "# Bash completion, generated by \"%s --help=bash\".\n", program->name);
	fprintf(out, "_%s() {\n\tlocal -A commands options\n\tlocal takes_value='", program->name);
	for (const struct cli_option *o = program->options; o->name; o++) {
		if (o->value)
			fprintf(out, " --%s", o->name);
		if (o->value && o->letter)
			fprintf(out, " -%c", o->letter);
	}
	fputs("'\n", out);
	print_candidates(out, program, NULL);
	for (const struct cli_command *c = program->commands; c && c->name; c++)
		print_candidates(out, program, c);
	fputs(completion_logic, out);
	fprintf(out, "complete -o default -F _%s %s\n", program->name, program->name);
}
