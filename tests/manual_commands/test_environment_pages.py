"""The page on comparing and promoting settings."""

import pytest

pytestmark = pytest.mark.extended


def test_environments(page, shell, admin):
    shell.log_in_with("ann", "staging/", "prod/")
    shell.run("./anchor.pyz keygen my.key > recipients.txt")
    for prefix, settings in (
        ("staging/shop/", {"pool": "20", "features/search": "on"}),
        ("prod/shop/", {"pool": "10", "legacy": "1"}),
    ):
        shell.run(f"./anchor.pyz put {prefix}db/password x --recipients-file recipients.txt")
        for name, value in settings.items():
            admin.put(prefix + name, value)
    admin.put("prod/shop-local/db/host", "live-db")
    assert page.run("pyz exec", {" --": " --identity my.key --"}) == "live-db"
    assert f"```text\n{page.run('pyz diff')}\n```" in page.text
    names = shell.run("./anchor.pyz diff staging/shop/ prod/shop/ --name-only --exit-code", code=8)
    assert names.split() == ["features/search", "legacy", "pool"]

    password = admin.get("prod/shop/db/password")
    assert "'10' -> '20'" in shell.confirm(page.take("pyz copy"))
    assert (admin.get("prod/shop/pool"), admin.get("prod/shop/features/search")) == (b"20", b"on")
    assert admin.get("prod/shop/db/password") == password

    admin.put("prod/shop/cache", "r1:6379")
    admin.put("staging/shop/cache/host", "r1")
    assert "This DELETES prod/shop/cache," in shell.confirm(page.take("cache legacy"))
    values = [admin.get(f"prod/shop/{name}") for name in ("cache", "cache/host", "legacy")]
    assert values == [None, b"r1", None]

    for name, port in ("staging", 8001), ("prod", 8002):
        settings = 'ca = "ca.crt"', f'token-file = "{shell.variables["ANCHOR_TOKEN_FILE"]}"'
        shell.write(f"{name}.toml", "\n".join([f'endpoints = ["localhost:{port}"]', *settings]))
    page.run("pyz export")
    planned = page.run("pyz import")
    assert planned.endswith("Nothing to import.")
    assert "keeping 1 encrypted value (prod/shop/db/password)" in shell.errors
