"""Sends several hundred images from Debian packages to POST /v1/pictures. Pillow decodes each
result and checks that it resembles the original, is upright and contains no metadata."""

import base64
import collections
import io
import json
import random
import struct
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from PIL import Image, ImageChops, ImageStat

from support.api.http_client import call_raw
from support.images import LOCATION, exif
from support.testenv import BUILD, SANITIZED, SLOW

pytestmark = pytest.mark.skipif(not (BUILD / "quipu-image").exists(), reason="needs libvips")
# These packages are listed in tools/dev/packages.
PACKAGES = ["xplanet-images", "python-matplotlib-data", "adwaita-icon-theme"]
IMAGE_COUNT = 100 if SANITIZED else 340
IMAGES_PER_ACCOUNT = 10               # a larger burst from one account gets 429
EDGE, THUMBNAIL_EDGE = 1024, 160


def sample_images(n, rng):
    """Returns up to n paths: all JPEG files, some SVG and PDF files, and PNG files for the rest."""
    kinds = collections.defaultdict(list)
    for package in PACKAGES:
        listed = subprocess.run(["dpkg", "-L", package], capture_output=True, text=True)
        for path in map(Path, listed.stdout.splitlines()):
            if path.suffix in (".png", ".jpg", ".svg", ".pdf") and path.is_file() and \
                    not path.is_symlink() and path.stat().st_size < 4 << 20:
                kinds[path.suffix].append(path)
    chosen = kinds[".jpg"] + rng.sample(kinds[".svg"], min(12, len(kinds[".svg"]))) + \
        kinds[".pdf"][:8]
    return chosen + rng.sample(kinds[".png"], min(n - len(chosen), len(kinds[".png"])))


def on_white(image, size=None):
    """Returns the image composited over a white background."""
    image = image.convert("RGBA")
    if size:
        image = image.resize(size, Image.Resampling.BOX)
    page = Image.new("RGBA", image.size, "white")
    return Image.alpha_composite(page, image).convert("RGB")


def mean_difference(a, b):
    """Returns the mean difference (0 to 255) of two images after scaling both to 12 x 12."""
    difference = ImageChops.difference(on_white(a, (12, 12)), on_white(b, (12, 12)))
    return sum(ImageStat.Stat(difference).mean) / 3


def encode_heif(image, kind, work_dir, name):
    image.save(work_dir / f"{name}.png")
    subprocess.run(["heif-enc", *(["-A"] if kind == "avif" else []), "-q", "80", "-o",
                    work_dir / f"{name}.{kind}", work_dir / f"{name}.png"], check=True,
                   capture_output=True, timeout=60 * SLOW)
    return (work_dir / f"{name}.{kind}").read_bytes()


def prepare_upload(path, i, work_dir):
    """Returns (content type, bytes, expected image or None if the upload must be rejected).

    Formats that the packages lack are converted from their PNG files. Every third JPEG is
    stored rotated with an Exif orientation, as phones do."""
    data = path.read_bytes()
    if path.suffix in (".svg", ".pdf"):
        return {".svg": "image/svg+xml", ".pdf": "image/pdf"}[path.suffix], data, None
    image = Image.open(io.BytesIO(data))
    image.load()
    kind = ["png", "png", "jpeg", "webp", "gif", "tiff", "jpeg", "bmp" if i % 24 == 7 else "png",
            "avif", "heic"][i % 10]
    if path.suffix == ".jpg":
        kind = "jpeg"
    elif kind == "png":
        return "image/png", data, image
    expected = on_white(image)
    if min(expected.size) < 64:     # chroma subsampling would distort tiny icons too much
        expected = expected.resize((4 * expected.width, 4 * expected.height),
                                   Image.Resampling.NEAREST)
    if kind in ("avif", "heic"):
        # The encoder requires even dimensions.
        expected = expected.crop((0, 0, max(expected.width & ~1, 16),
                                  max(expected.height & ~1, 16)))
        return f"image/{kind}", encode_heif(expected, kind, work_dir, f"{i}"), expected
    out, options = io.BytesIO(), {}
    rotated = kind == "jpeg" and i % 3 == 0
    if kind in ("jpeg", "webp", "tiff"):
        options["exif"] = exif(6 if rotated else 1).tobytes()
    stored = expected.transpose(Image.Transpose.ROTATE_90) if rotated else expected
    stored.save(out, kind, **options)
    return f"image/{kind}", out.getvalue(), None if kind == "bmp" else expected


def chunks(webp):
    """Returns the chunk names of a WebP file (RFC 9649, 2.3)."""
    at, names = 12, []
    while at + 8 <= len(webp):
        names.append(webp[at:at + 4])
        at += 8 + (struct.unpack_from("<I", webp, at + 4)[0] + 1 & ~1)
    assert at == len(webp)
    return set(names)


def check_image(data, expected, edge):
    """Checks the format, size and absence of metadata. Returns the difference from `expected`."""
    image = Image.open(io.BytesIO(data))
    image.load()
    assert image.format == "WEBP" and getattr(image, "n_frames", 1) == 1
    assert chunks(data) <= {b"VP8 ", b"VP8L", b"VP8X", b"ALPH"}
    assert LOCATION not in data and not {"exif", "xmp", "icc_profile"} & set(image.info)
    scale = min(1, edge / max(expected.size))
    for actual, original in zip(image.size, expected.size):
        assert abs(actual - max(1, original * scale)) <= 1, (image.size, expected.size)
    return mean_difference(image, expected)


def test_real_images_are_reencoded_faithfully(node, work_dir):
    rng = random.Random(5)
    paths = sample_images(IMAGE_COUNT, rng)
    if len(paths) < IMAGE_COUNT:
        pytest.skip(f"too few images in {', '.join(PACKAGES)}")
    rng.shuffle(paths)
    tokens = []
    for _ in range(0, IMAGE_COUNT, IMAGES_PER_ACCOUNT):
        account, (device,) = node.account()
        tokens.append(node.token(account, device))
    worst = 0

    def upload_and_check(i):
        nonlocal worst
        kind, data, expected = prepare_upload(paths[i], i, work_dir)
        response = call_raw(node.address, "POST", "/v1/pictures", tokens[i // IMAGES_PER_ACCOUNT],
                            data,
                            Content_Type=kind)
        if expected is None:
            assert (response.status, response.problem) == (422, "picture"), (paths[i], response)
            return kind, "rejected"
        assert response.status == 201, (paths[i], kind, response)
        created = json.loads(response.content)
        served = call_raw(node.address, "GET", response.headers["Location"]).content
        thumbnail = base64.urlsafe_b64decode(created["thumbnail"] + "==")
        assert len(thumbnail) <= 4096
        difference = check_image(served, expected, EDGE)
        thumbnail_edge = max(Image.open(io.BytesIO(thumbnail)).size)
        assert thumbnail_edge == min(THUMBNAIL_EDGE, max(expected.size)) or len(thumbnail) > 1500
        difference = max(difference, check_image(thumbnail, expected, thumbnail_edge))
        assert difference < 12, (paths[i], kind, difference)
        worst = max(worst, difference)
        return kind, "accepted"

    with ThreadPoolExecutor(2) as pool:
        counts = collections.Counter(pool.map(upload_and_check, range(IMAGE_COUNT)))
    print(f"{IMAGE_COUNT} images, largest difference {worst:.1f} of 255:",
          ", ".join(f"{kind} {outcome} {n}" for (kind, outcome), n in sorted(counts.items())))
    accepted = {kind for kind, outcome in counts if outcome == "accepted"}
    assert accepted == {f"image/{k}"
                        for k in ("png", "jpeg", "webp", "gif", "tiff", "avif", "heic")}
    rejected = {kind for kind, outcome in counts if outcome == "rejected"}
    assert rejected >= {"image/svg+xml", "image/pdf"}
