/* Serves the web app (client/web/) from the directory web.root. */
#ifndef QUIPU_GATEWAY_WEB_WEB_H
#define QUIPU_GATEWAY_WEB_WEB_H

#include "gateway/http/server.h"

struct media_service;

/* Loads the app and registers its paths, unless web.enabled is off. Call it after all other routes
 * are registered. A missing app is not an error: "/" explains it until a build appears.
 *
 * The app may download from the CDN and the object store of `media`, which may be NULL. */
void web_add_routes(struct http *h, uv_loop_t *loop, const struct conf *conf,
		    struct media_service *media);

#endif
