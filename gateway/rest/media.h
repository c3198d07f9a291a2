/* What uploads and downloads of media share. */
#ifndef QUIPU_GATEWAY_REST_MEDIA_H
#define QUIPU_GATEWAY_REST_MEDIA_H

#include "media/command.h"
#include "gateway/http/http.h"
#include "media/service.h"

/* The state of the upload, download and image routes (r->state). */
struct media_api {
	struct depot *service;	   /* NULL if media is disabled */
	struct usage_rate uploads; /* quota.upload_rate */
	struct children *children; /* image transcoder processes */
};

/* Registers the image routes. Called by rest_add_media(). */
void rest_add_images(struct http *h, struct media_api *api);

/* media.c: what was made here becomes an object of the asker's, `id` from
 * media_show(), bytes copied; then 201 with what is in r->reply. */
void rest_keep(struct http_req *r, const uint8_t id[MEDIA_ID], const void *p, size_t n);
/* download.c: GET and HEAD of an object; a URL to it; of one that everybody may see. */
void rest_object(struct http_req *r);
void rest_object_url(struct http_req *r);
void rest_shown(struct http_req *r);
/* Permission that stands in a URL to the object `name`: appends its arguments.  `use`: what
 * it is for, one line. */
void rest_sign_url(struct http_req *r, const char *use, const char *name, uint64_t until_s,
		   struct buf *out);
/* Has the URL of this request such a permission?  false: answered. */
bool rest_url_signed(struct http_req *r, const char *use);
/* Files are kept by somebody who does not answer now. */
void rest_store_down(struct http_req *r);
/* This cluster has no media folder. */
void rest_no_media(struct http_req *r);

#endif
