/* Looks up the SMS provider through which the gateway sends verification codes, and their text. */
#include "gateway/auth/sms.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

static const struct sms_provider *const providers[] = { &sms_log, &sms_webhook, &sms_twilio };

const struct sms_provider *sms_provider(const char *name)
{
	unsigned i;

	for (i = 0; i < sizeof providers / sizeof providers[0]; i++)
		if (strcmp(providers[i]->name, name) == 0)
			return providers[i];
	return NULL;
}

static const struct {
	const char *tag, *before, *after;
} texts[] = {
#define X(tag, before, after) { tag, before, after },
#include "gateway/auth/sms_texts.tbl"
};

/* Tags that systems still report for a language in that table. */
static const struct {
	const char *tag, *preferred;
} aliases[] = { { "zh-TW", "zh-Hant" }, { "zh-HK", "zh-Hant" }, { "zh-MO", "zh-Hant" },
		{ "no", "nb" },		{ "nn", "nb" },		{ "tl", "fil" },
		{ "iw", "he" },		{ "in", "id" } };

static bool has_prefix(const char *locale, const char *tag)
{
	size_t n = strlen(tag);

	return strncasecmp(locale, tag, n) == 0 && (!locale[n] || locale[n] == '-');
}

void sms_set_text(struct sms *m)
{
	const char *locale = m->locale;
	size_t best = 0, best_len = 0;

	for (size_t i = 0; i < sizeof aliases / sizeof aliases[0]; i++)
		if (has_prefix(m->locale, aliases[i].tag))
			locale = aliases[i].preferred;
	for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++)
		if (has_prefix(locale, texts[i].tag) && strlen(texts[i].tag) > best_len) {
			best = i;
			best_len = strlen(texts[i].tag);
		}
	snprintf(m->text, sizeof m->text, "%s%s%s", texts[best].before, m->code, texts[best].after);
}
