/* Renders the tables of tools/lib/cli.h as documentation. Only cli.c uses this interface.
 * In all functions, a NULL command stands for the program itself. */
#ifndef QUIPU_TOOLS_LIB_CLI_HELP_H
#define QUIPU_TOOLS_LIB_CLI_HELP_H

#include "tools/lib/cli.h"

#include <stdio.h>

/* Returns the last word of the name of `command` if it is a direct subcommand of `parent`,
 * and NULL otherwise. */
const char *cli_subcommand_name(const struct cli_command *parent,
				const struct cli_command *command);

/* Returns true if `option` is global or is listed by `command`. */
bool cli_accepts_option(const struct cli_program *program, const struct cli_command *command,
			const struct cli_option *option);

/* Prints the --help text of one command. */
void cli_print_help(FILE *out, const struct cli_program *program,
		    const struct cli_command *command);

/* Print the reference for all commands, in man(7) and Markdown format respectively. */
void cli_print_man(FILE *out, const struct cli_program *program);
void cli_print_markdown(FILE *out, const struct cli_program *program);

/* Prints a bash script that completes commands and options, and file names otherwise. */
void cli_print_completion(FILE *out, const struct cli_program *program);

#endif
