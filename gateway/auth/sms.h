/* Text messages to phones, by whoever carries them (registration.provider).
 *
 *	p->send(state, m)  -> m->done(m, SMS_ACCEPTED ...), once, perhaps at once
 *	p->cancel(state, m)   nobody waits for the outcome any more
 *
 * Providers
 *   log      for development: an event `sms` in the log, and a line of JSON {to, text,
 *            code, time} behind the others in sms.log of the data folder (mode 0600)
 *   webhook  POST of {to, text, code, locale, ref} to registration.url, with the bearer
 *            token of registration.secret; 2xx: accepted.  428: not before somebody has
 *            solved what {token, kinds, detail} asks for; the next try has his `answer`
 *   twilio   the form POST of Twilio's Messages resource, which others have too
 *
 * An answer 400, 404, 410 or 422 says that the number is no good; any other, and none,
 * that one may try later. */
#ifndef QUIPU_GATEWAY_AUTH_SMS_H
#define QUIPU_GATEWAY_AUTH_SMS_H

#include "base/buf.h"
#include "base/err.h"
#include "gateway/auth/phone.h"

#define SMS_ANSWER_MAX 2048 /* characters */

enum sms_outcome {
	SMS_ACCEPTED,
	SMS_REFUSED,   /* never to this number */
	SMS_LATER,     /* the provider is down, slow or has had enough */
	SMS_CHALLENGE, /* m->said has what is to be solved first */
};

struct sms {
	char to[PHONE_MAX]; /* "+46..." */
	char locale[16];    /* "en", "pt-BR"; empty: not known */
	char code[8];
	char text[120];
	char ref[33];			 /* of the verification: the same for its repeats */
	char answer[SMS_ANSWER_MAX + 1]; /* to a challenge: no blanks, quotes, backslashes */
	const struct buf *said;		 /* borrowed by done() */
	void (*done)(struct sms *m, enum sms_outcome outcome);
	void *arg;
	void *sending; /* the provider's */
};

struct conf;
struct io_context;

struct sms_provider {
	const char *name;
	int (*open)(struct io_context *io, const struct conf *c, void **state, struct err *e);
	void (*send)(void *state, struct sms *m);
	void (*cancel)(void *state, struct sms *m);
	void (*close)(void *state);
};
extern const struct sms_provider sms_log, sms_webhook, sms_twilio;

/* The one of that name, NULL: none. */
const struct sms_provider *sms_provider(const char *name);

#endif
