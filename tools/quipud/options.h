/* The command line of quipud. */
#ifndef QUIPU_TOOLS_QUIPUD_OPTIONS_H
#define QUIPU_TOOLS_QUIPUD_OPTIONS_H

#include "base/server/conf.h"

/* Parses the arguments of main() and fills `conf` with the validated configuration. Returns only
 * if the server should start. Exits the process after reporting an error, or after handling an
 * option such as --help or --check-config. */
void options_load(struct conf *conf, int argc, char **argv);

#endif
