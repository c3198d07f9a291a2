/* Extracts errors, listings and upload IDs from S3 responses, using Expat. */
#include "base/assert.h"
#include "base/codec/hex.h"
#include "media/s3/xml.h"

#include <expat.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>

#define ELEMENT_PATH_MAX 256

struct reader {
	XML_Parser parser;
	void (*f)(void *arg, const char *path, const char *text);
	void *arg;
	char path[ELEMENT_PATH_MAX];
	size_t parent_len[S3_DEPTH_MAX]; /* length of `path` before each open element */
	unsigned depth;
	struct buf text;
	const char *error;
};

static void abort_parse(struct reader *r, const char *error)
{
	r->error = error;
	XML_StopParser(r->parser, XML_FALSE);
}

static void XMLCALL on_start(void *arg, const XML_Char *name, const XML_Char **attributes)
{
	struct reader *r = arg;
	size_t len = strlen(r->path), n = strlen(name);

	(void)attributes;
	if (r->depth == S3_DEPTH_MAX || len + n + 2 > sizeof r->path) {
		abort_parse(r, "nesting is too deep");
		return;
	}
	r->parent_len[r->depth++] = len;
	if (len)
		r->path[len++] = '/';
	memcpy(r->path + len, name, n + 1);
	buf_clear(&r->text);
}

static void XMLCALL on_text(void *arg, const XML_Char *s, int n)
{
	struct reader *r = arg;

	if (r->text.len + (size_t)n > S3_TEXT_MAX)
		abort_parse(r, "element text is too long");
	else
		buf_put(&r->text, s, (size_t)n);
}

static void XMLCALL on_end(void *arg, const XML_Char *name)
{
	struct reader *r = arg;

	(void)name;
	buf_u8(&r->text, 0);
	r->f(r->arg, r->path, (char *)r->text.data);
	buf_clear(&r->text);
	r->path[r->parent_len[--r->depth]] = 0;
}

/* Rejecting a DOCTYPE rules out entity expansion attacks. */
static void XMLCALL on_doctype(void *arg, const XML_Char *name, const XML_Char *system,
			       const XML_Char *public, int internal)
{
	(void)name;
	(void)system;
	(void)public;
	(void)internal;
	abort_parse(arg, "a document type declaration is not allowed");
}

int s3_parse_xml(const void *p, size_t n, void (*f)(void *arg, const char *path, const char *text),
		 void *arg, struct err *e)
{
	struct reader r = { .f = f, .arg = arg };
	const char *s = p;
	int rv = 0;

	if (n > INT_MAX)
		return err_set(e, ERR_FORMAT, "invalid S3 response: the body is too large");
	r.parser = XML_ParserCreate(NULL);
	AN(r.parser);
	XML_SetUserData(r.parser, &r);
	XML_SetElementHandler(r.parser, on_start, on_end);
	XML_SetCharacterDataHandler(r.parser, on_text);
	XML_SetStartDoctypeDeclHandler(r.parser, on_doctype);
	/* Skip the whitespace that S3 sends as a keep-alive during slow operations. */
	for (; n && memchr(" \r\n\t", *s, 4); s++)
		n--;
	if (XML_Parse(r.parser, s, (int)n, 1) != XML_STATUS_OK)
		rv = err_set(e, ERR_FORMAT, "invalid S3 response: %s",
			     r.error ? r.error : XML_ErrorString(XML_GetErrorCode(r.parser)));
	XML_ParserFree(r.parser);
	buf_release(&r.text);
	return rv;
}

/* ---- Response types ---------------------------------------------------------------------- */

static void on_error_element(void *arg, const char *path, const char *text)
{
	struct s3_error *f = arg;

	if (!strcmp(path, "Error/Code"))
		snprintf(f->code, sizeof f->code, "%s", text);
	else if (!strcmp(path, "Error/Message"))
		snprintf(f->message, sizeof f->message, "%s", text);
}

void s3_parse_error(const void *p, size_t n, struct s3_error *f)
{
	memset(f, 0, sizeof *f);
	if (n)
		s3_parse_xml(p, n, on_error_element, f, NULL);
}

/* Decodes a URL-encoded key. %00 stays encoded, because NUL separates the keys in `out`. */
static void decode_key(struct buf *out, const char *s)
{
	for (; *s; s++) {
		int high = *s == '%' ? hex_digit(s[1]) : -1, low = high < 0 ? -1 : hex_digit(s[2]);

		if (low >= 0 && (high || low)) {
			buf_u8(out, (uint8_t)(high << 4 | low));
			s += 2;
		} else {
			buf_u8(out, *s == '+' ? ' ' : (uint8_t)*s);
		}
	}
	buf_u8(out, 0);
}

static void on_entry(void *arg, const char *path, const char *text)
{
	struct s3_page *page = arg;
	const char *last = strrchr(path, '/');

	if (!strcmp(path, "ListBucketResult/Contents/Key") ||
	    !strcmp(path, "ListMultipartUploadsResult/Upload/Key"))
		decode_key(&page->keys, text);
	else if (!strcmp(path, "ListMultipartUploadsResult/Upload/UploadId"))
		buf_put(&page->ids, text, strlen(text) + 1);
	else if (last && !strcmp(last, "/IsTruncated"))
		page->more = !strcmp(text, "true");
	else if (!strcmp(path, "ListBucketResult") || !strcmp(path, "ListMultipartUploadsResult"))
		page->is_listing = true;
}

int s3_parse_page(const void *p, size_t n, struct s3_page *page, struct err *e)
{
	int rv;

	buf_clear(&page->keys);
	buf_clear(&page->ids);
	page->more = page->is_listing = false;
	rv = s3_parse_xml(p, n, on_entry, page, e);
	return !rv && !page->is_listing ?
		       err_set(e, ERR_FORMAT, "invalid S3 response: not a listing") :
		       rv;
}

void s3_page_release(struct s3_page *page)
{
	buf_release(&page->keys);
	buf_release(&page->ids);
}

static void on_upload(void *arg, const char *path, const char *text)
{
	if (!strcmp(path, "InitiateMultipartUploadResult/UploadId")) {
		buf_clear(arg);
		buf_put(arg, text, strlen(text) + 1);
	}
}

void s3_parse_upload_id(const void *p, size_t n, struct buf *id)
{
	buf_clear(id);
	if (s3_parse_xml(p, n, on_upload, id, NULL) || !id->len) {
		buf_clear(id);
		buf_u8(id, 0);
	}
}
