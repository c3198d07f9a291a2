/* Answers of S3: XML, of which a few texts are wanted.  Whoever answers may lie: nothing
 * in it makes us take more than its own length, and what is too deep, too long or has a
 * document type is refused. */
#ifndef QUIPU_MEDIA_STORE_S3_XML_H
#define QUIPU_MEDIA_STORE_S3_XML_H

#include "base/buf.h"
#include "base/err.h"

#include <stdbool.h>

#define S3_DEPTH_MAX 8
#define S3_TEXT_MAX 4096 /* keys have 1024 bytes, each may be written as three */
#define S3_CODE_MAX 64
#define S3_MESSAGE_MAX 200

/* `f` gets each element when it ends: its way from the root ("ListBucketResult/Contents/Key")
 * and its text, "" where it has none.  ERR_FORMAT. */
int s3_xml(const void *p, size_t n, void (*f)(void *arg, const char *way, const char *text),
	   void *arg, struct err *e);

/* An <Error>: its code and message; both empty when it is none. */
struct s3_fault {
	char code[S3_CODE_MAX], message[S3_MESSAGE_MAX];
};
void s3_fault(const void *p, size_t n, struct s3_fault *f);

/* A page of ListObjectsV2 or ListMultipartUploads, asked for with encoding-type=url. */
struct s3_page {
	struct buf keys;  /* decoded, one behind the other with their NULs */
	struct buf ids;	  /* of uploads, likewise, one for each key */
	bool more, whole; /* whole: it was such a page */
};
int s3_page(const void *p, size_t n, struct s3_page *page, struct err *e);
void s3_page_release(struct s3_page *page);

/* The id of an upload that begins, a text that can stand in a query; "" when the answer has
 * none. */
void s3_upload_id(const void *p, size_t n, struct buf *id);

#endif
