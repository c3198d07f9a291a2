#include "media/store/s3_xml.h"
#include "base/assert.h"

#include <expat.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define WAY_MAX 256

struct reader {
	XML_Parser parser;
	void (*f)(void *arg, const char *way, const char *text);
	void *arg;
	char way[WAY_MAX];
	size_t at[S3_DEPTH_MAX]; /* lengths of `way` before each element */
	unsigned depth;
	struct buf text;
	const char *why;
};

static void stop(struct reader *r, const char *why)
{
	r->why = why;
	XML_StopParser(r->parser, XML_FALSE);
}

static void XMLCALL on_start(void *arg, const XML_Char *name, const XML_Char **attributes)
{
	struct reader *r = arg;
	size_t len = strlen(r->way), n = strlen(name);

	(void)attributes;
	if (r->depth == S3_DEPTH_MAX || len + n + 2 > sizeof r->way) {
		stop(r, "too deep");
		return;
	}
	r->at[r->depth++] = len;
	if (len)
		r->way[len++] = '/';
	memcpy(r->way + len, name, n + 1);
	buf_clear(&r->text);
}

static void XMLCALL on_text(void *arg, const XML_Char *s, int n)
{
	struct reader *r = arg;

	if (r->text.len + (size_t)n > S3_TEXT_MAX)
		stop(r, "a text is too long");
	else
		buf_put(&r->text, s, (size_t)n);
}

static void XMLCALL on_end(void *arg, const XML_Char *name)
{
	struct reader *r = arg;

	(void)name;
	buf_u8(&r->text, 0);
	r->f(r->arg, r->way, (char *)r->text.data);
	buf_clear(&r->text);
	r->way[r->at[--r->depth]] = 0;
}

/* Entities are declared there, and nobody needs any. */
static void XMLCALL on_doctype(void *arg, const XML_Char *name, const XML_Char *system,
			       const XML_Char *public, int internal)
{
	(void)name;
	(void)system;
	(void)public;
	(void)internal;
	stop(arg, "a document type");
}

int s3_xml(const void *p, size_t n, void (*f)(void *arg, const char *way, const char *text),
	   void *arg, struct err *e)
{
	struct reader r = { .f = f, .arg = arg };
	const char *s = p;
	int rv = 0;

	if (n > INT_MAX)
		return err_set(e, ERR_FORMAT, "an answer that is too large");
	r.parser = XML_ParserCreate(NULL);
	AN(r.parser);
	XML_SetUserData(r.parser, &r);
	XML_SetElementHandler(r.parser, on_start, on_end);
	XML_SetCharacterDataHandler(r.parser, on_text);
	XML_SetStartDoctypeDeclHandler(r.parser, on_doctype);
	/* Blanks that kept the connection while the answer was being made. */
	for (; n && memchr(" \r\n\t", *s, 4); s++)
		n--;
	if (XML_Parse(r.parser, s, (int)n, 1) != XML_STATUS_OK)
		rv = err_set(e, ERR_FORMAT, "no answer of S3: %s",
			     r.why ? r.why : XML_ErrorString(XML_GetErrorCode(r.parser)));
	XML_ParserFree(r.parser);
	buf_release(&r.text);
	return rv;
}

/* ---- what is in them ----------------------------------------------------------------- */

static void on_fault(void *arg, const char *way, const char *text)
{
	struct s3_fault *f = arg;

	if (!strcmp(way, "Error/Code"))
		snprintf(f->code, sizeof f->code, "%s", text);
	else if (!strcmp(way, "Error/Message"))
		snprintf(f->message, sizeof f->message, "%s", text);
}

void s3_fault(const void *p, size_t n, struct s3_fault *f)
{
	memset(f, 0, sizeof *f);
	if (n)
		s3_xml(p, n, on_fault, f, NULL);
}

static int digit(char c)
{
	if (c >= '0' && c <= '9')
		return c - '0';
	c |= 0x20;
	return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

/* A zero inside would make two of one. */
static void decode(struct buf *out, const char *s)
{
	for (; *s; s++) {
		int high = *s == '%' ? digit(s[1]) : -1, low = high < 0 ? -1 : digit(s[2]);

		if (low >= 0 && (high || low)) {
			buf_u8(out, (uint8_t)(high << 4 | low));
			s += 2;
		} else {
			buf_u8(out, *s == '+' ? ' ' : (uint8_t)*s);
		}
	}
	buf_u8(out, 0);
}

static void on_entry(void *arg, const char *way, const char *text)
{
	struct s3_page *page = arg;
	const char *last = strrchr(way, '/');

	if (!strcmp(way, "ListBucketResult/Contents/Key") ||
	    !strcmp(way, "ListMultipartUploadsResult/Upload/Key"))
		decode(&page->keys, text);
	else if (!strcmp(way, "ListMultipartUploadsResult/Upload/UploadId"))
		buf_put(&page->ids, text, strlen(text) + 1);
	else if (last && !strcmp(last, "/IsTruncated"))
		page->more = !strcmp(text, "true");
	else if (!strcmp(way, "ListBucketResult") || !strcmp(way, "ListMultipartUploadsResult"))
		page->whole = true;
}

int s3_page(const void *p, size_t n, struct s3_page *page, struct err *e)
{
	int rv;

	buf_clear(&page->keys);
	buf_clear(&page->ids);
	page->more = page->whole = false;
	rv = s3_xml(p, n, on_entry, page, e);
	return !rv && !page->whole ? err_set(e, ERR_FORMAT, "no answer of S3: not a list") : rv;
}

void s3_page_release(struct s3_page *page)
{
	buf_release(&page->keys);
	buf_release(&page->ids);
}

static void on_upload(void *arg, const char *way, const char *text)
{
	if (!strcmp(way, "InitiateMultipartUploadResult/UploadId")) {
		buf_clear(arg);
		buf_put(arg, text, strlen(text) + 1);
	}
}

void s3_upload_id(const void *p, size_t n, struct buf *id)
{
	buf_clear(id);
	if (s3_xml(p, n, on_upload, id, NULL) || !id->len) {
		buf_clear(id);
		buf_u8(id, 0);
	}
}
