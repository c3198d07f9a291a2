/* Parses and displays disappearing-message timers. See client/messenger/expiry.h. */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_TIMER_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_TIMER_H

#include "tools/quipu/app.h"

/* Parses a duration such as "1w", or "off" as 0. Prints a usage error and returns false if
 * `text` is neither. */
bool timer_parse(const char *text, uint64_t *seconds);

/* Describes a timer, for example "messages disappear 1 week after they are read". */
void timer_format(char *out, size_t size, uint32_t seconds);

/* Prints the timer of the conversation with `peer`, an account or a group. Returns APP_OK. */
int timer_show(struct app *a, uint64_t peer);

#endif
