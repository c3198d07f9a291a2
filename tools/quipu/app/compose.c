/* Builds the terminal client's message drafts, and finds the mentions in their text. */
#include "tools/quipu/app/compose.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static bool is_word_character(char c)
{
	return isalnum((unsigned char)c) || c == '_';
}

/* Returns the member with the longest name that `text` starts with, in any case, or 0. Names can
 * contain spaces, so the end of the name cannot be found in the text alone. */
static uint64_t match_member(struct app *a, const struct quipu_group *group, const char *text,
			     size_t *len)
{
	char name[QUIPU_NAME_MAX + 1];
	uint64_t account;

	for (*len = strnlen(text, QUIPU_NAME_MAX); *len; --*len) {
		if (is_word_character(text[*len]) || text[*len - 1] == ' ')
			continue;
		snprintf(name, sizeof name, "%.*s", (int)*len, text);
		if (quipu_resolve(a->q, name, &account, NULL))
			continue;
		for (size_t i = 0; i < group->n_members; i++)
			if (group->members[i].account == account)
				return account;
	}
	return 0;
}

static void find_mentions(struct app *a, struct composition *c, uint64_t conversation)
{
	const char *text = c->draft.text;
	size_t n = c->draft.text_size, len;
	struct quipu_group *group = NULL;

	if (quipu_is_group(conversation) && n <= QUIPU_TEXT_MAX && memchr(text, '@', n))
		quipu_get_group(a->q, conversation, &group, NULL);
	for (size_t i = 0; group && i < n && c->draft.n_ranges < QUIPU_RANGES_MAX; i++) {
		uint64_t account;

		/* The "@" of an email address follows a word, and that of a URL a slash. */
		if (text[i] != '@' || (i && (is_word_character(text[i - 1]) || text[i - 1] == '/')))
			continue;
		account = match_member(a, group, text + i + 1, &len);
		if (!account)
			continue;
		c->mentions[c->draft.n_ranges++] = (struct quipu_range){
			QUIPU_STYLE_MENTION, (uint32_t)i, (uint32_t)len + 1, account
		};
		i += len;
	}
	quipu_free(group);
}

void compose_draft(struct app *a, struct composition *c, uint64_t conversation, const char *text,
		   size_t n)
{
	buf_clear(&c->text);
	buf_put(&c->text, text, n);
	*buf_reserve(&c->text, 1) = 0;
	c->draft = (struct quipu_draft){ .text = (const char *)c->text.data,
					 .text_size = n,
					 .ranges = c->mentions,
					 .ttl_s = a->opt.ttl_s,
					 .flags = (a->opt.original ? QUIPU_SEND_ORIGINAL : 0) |
						  (a->opt.once ? QUIPU_SEND_VIEW_ONCE : 0) };
	if (a->opt.verbatim)
		return;
	c->draft.flags |= c->piped ? 0 : QUIPU_SEND_MARKUP;
	find_mentions(a, c, conversation);
}

int compose_check_input(const struct input_item *item, struct quipu_error *error)
{
	if (!item->dropped)
		return 0;
	*error = (struct quipu_error){ .code = QUIPU_ERR_INVALID, .name = "too-long" };
	snprintf(error->message, sizeof error->message,
		 "cannot send: the message is %" PRIu64 " bytes, the limit is %d",
		 item->size + item->dropped, QUIPU_TEXT_MAX);
	return error->code;
}

char *compose_join(char **words)
{
	struct buf b = BUF_INIT;
	size_t len;

	for (size_t i = 0; words[i]; i++)
		buf_printf(&b, "%s%s", i ? " " : "", words[i]);
	buf_u8(&b, 0);
	return (char *)buf_take(&b, &len);
}
