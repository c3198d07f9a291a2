/* Conversations whose texts vanish (client/messenger/expiry.h). */
#ifndef QUIPU_TOOLS_QUIPU_COMMANDS_TIMER_H
#define QUIPU_TOOLS_QUIPU_COMMANDS_TIMER_H

#include "tools/quipu/app.h"

/* "1w", or "off", which is 0; false: it is neither, and that was said. */
bool timer_parse(const char *text, uint64_t *seconds);
/* "texts vanish 1 week after they were read" */
void timer_text(char *out, size_t size, uint32_t seconds);
/* What holds for a person or a group; an exit status. */
int timer_show(struct app *a, uint64_t who);

#endif
