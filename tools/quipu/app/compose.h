/* Turns the text and options given to the terminal client into a message draft for libquipu. */
#ifndef QUIPU_TOOLS_QUIPU_APP_COMPOSE_H
#define QUIPU_TOOLS_QUIPU_APP_COMPOSE_H

#include "base/buf.h"
#include "tools/quipu/app/input.h"

struct composition {
	struct quipu_draft draft; /* points into the other fields */
	struct buf text;
	struct quipu_range mentions[QUIPU_RANGES_MAX];
	bool piped; /* the text is the output of a program, and so has no formatting markers */
};

/* Builds c->draft from n bytes of text and from --ttl, --original and --verbatim. In a group, "@"
 * followed by a member's name becomes a mention. `c` is zeroed or was used before; the caller
 * releases c->text. */
void compose_draft(struct app *a, struct composition *c, uint64_t conversation, const char *text,
		   size_t n);

/* Returns 0, or QUIPU_ERR_INVALID if only a part of the item could be read. */
int compose_check_input(const struct input_item *item, struct quipu_error *error);

/* Joins a NULL-terminated array of arguments with spaces. The caller frees the result. */
char *compose_join(char **words);

#endif
