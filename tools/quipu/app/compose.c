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

/* Returns false if the message already has the maximum number of mentions. */
static bool add_mention(struct composition *c, uint64_t account)
{
	for (size_t i = 0; i < c->draft.n_mentions; i++)
		if (c->mentions[i] == account)
			return true;
	if (c->draft.n_mentions == QUIPU_MENTIONS_MAX)
		return false;
	c->mentions[c->draft.n_mentions++] = account;
	return true;
}

void compose_draft(struct app *a, struct composition *c, uint64_t conversation, const char *text,
		   size_t n)
{
	struct quipu_group *group = NULL;
	size_t start = 0, len;

	c->draft = (struct quipu_draft){ .mentions = c->mentions,
					 .ttl_s = a->opt.ttl_s,
					 .flags = a->opt.original ? QUIPU_SEND_ORIGINAL : 0 };
	buf_clear(&c->text);
	if (quipu_is_group(conversation) && n <= QUIPU_TEXT_MAX && memchr(text, '@', n))
		quipu_get_group(a->q, conversation, &group, NULL);
	for (size_t i = 0; group && i < n; i++) {
		uint64_t account;

		/* The "@" of an email address follows a word. */
		if (text[i] != '@' || i < start || (i && is_word_character(text[i - 1])))
			continue;
		account = match_member(a, group, text + i + 1, &len);
		if (!account || !add_mention(c, account))
			continue;
		buf_put(&c->text, text + start, i - start);
		buf_printf(&c->text, "@%016" PRIx64, account);
		start = i + 1 + len;
	}
	quipu_free(group);
	buf_put(&c->text, text + start, n - start);
	*buf_reserve(&c->text, 1) = 0;
	c->draft.text = (const char *)c->text.data;
	c->draft.text_size = c->text.len;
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
