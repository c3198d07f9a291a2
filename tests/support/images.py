"""Generates test images with Pillow, and checks their orientation."""

import io

from PIL import Image

CORNERS = {(0, 0): (220, 30, 30), (1, 0): (30, 200, 30), (0, 1): (30, 30, 220),
           (1, 1): (230, 220, 40)}
LOCATION = b"Drottninggatan"     # a street name that stands for private location metadata


def decode_image(data):
    image = Image.open(io.BytesIO(data))
    image.load()
    return image


def quadrant_image(width=96, height=64):
    """Returns an image with four colored quadrants, which reveal its orientation."""
    image = Image.new("RGB", (width, height))
    for (x, y), color in CORNERS.items():
        image.paste(color, (x * width // 2, y * height // 2, (x + 1) * width // 2,
                            (y + 1) * height // 2))
    return image


def encode_image(image, kind, **options):
    out = io.BytesIO()
    image.save(out, kind, **options)
    return out.getvalue()


def assert_upright(image, width=96, height=64):
    assert image.size == (width, height)
    rgb = image.convert("RGB")
    for (x, y), color in CORNERS.items():
        actual = rgb.getpixel(((2 * x + 1) * width // 4, (2 * y + 1) * height // 4))
        assert all(abs(a - b) < 24 for a, b in zip(actual, color)), (x, y, actual)


def exif(orientation=1):
    tags = Image.Exif()
    tags[0x0112] = orientation
    tags[0x010f] = "Maker of cameras"
    tags[0x8825] = {1: "N", 2: (59.0, 19.0, 58.8), 3: "E", 4: (18.0, 3.0, 46.1),
                    27: b"ASCII\0\0\0" + LOCATION}
    return tags


def frames(n, width=40, height=30):
    return [Image.new("RGB", (width, height), (250 * i // n, 60, 250 - 250 * i // n))
            for i in range(n)]
