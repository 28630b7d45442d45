"""The page on other tools, with the real OpenTofu and Ansible at their defaults."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from tests.support.programs.conda import require_package
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

# This resource is built in, so no provider is downloaded.
RESOURCE = """
variable "size" { default = 1 }
resource "terraform_data" "shop" { input = var.size }
"""
SLOW_RESOURCE = """
resource "terraform_data" "slow" {
  depends_on = [terraform_data.shop]
  provisioner "local-exec" { command = "touch started; sleep 600" }
}
"""
OWN_LOCKS = """
    lock_address   = "https://127.0.0.1:8001/kv/terraform/own-lock"
    lock_method    = "PUT"
    unlock_address = "https://127.0.0.1:8001/kv/terraform/own-lock"
    unlock_method  = "DELETE"
    username"""


@pytest.fixture(scope="session")
def tools():
    """The directories of the programs."""
    return require_package("opentofu"), require_package("ansible-core")


def file_text(page, name):
    """Return the code block after the comment with this name."""
    block = re.search(rf"<!-- {name} -->\n```\w+\n(.*?)```", page.text, re.DOTALL)[1]
    return block.replace("host1", "127.0.0.1")


def test_tools(tools, page, shell, admin):
    shell.variables["PATH"] += "".join(f":{directory}" for directory in tools)
    admin.put("shop/db/host", "db1-{{ 1 + 1 }}")  # Ansible must not evaluate a value.
    page.run("token new terraform")
    page.run("token new ansible")
    for _ in range(5):
        page.run("export ")
    check_opentofu(page, shell, admin)
    check_ansible(page, shell, admin)

    admin.put("shop/version", "1.10")
    admin.put("shop/commit", "12e456")
    shell.log_in("shop")
    shell.run("mkdir -p etc/shop")
    with page.running("sync shop/", {"systemctl": "echo"}) as output:
        eventually("the program is restarted", lambda: "restart shop" in output())
    settings = yaml.safe_load(shell.read("etc/shop/application.yaml"))
    texts = {"pool": "12", "version": "1.10", "commit": "12e456"}
    assert settings == {"db": {"host": "db1-{{ 1 + 1 }}"}, **texts}
    assert '"12e456"' in shell.read("etc/shop/application.yaml")  # PyYAML needs no quotes there


def check_opentofu(page, shell, admin):
    def stored_size():
        resources = json.loads(admin.get("terraform/shop"))["resources"]
        (resource,) = (each for each in resources if each["name"] == "shop")
        return resource["instances"][0]["attributes"]["input"]["value"]

    backend = file_text(page, "backend.tf")
    shell.write("main.tf", RESOURCE)
    shell.write("backend.tf", re.sub(r".*username.*\n", "", backend))
    assert "requires auth" in shell.run("tofu init 2>&1", code=1)
    shell.write("backend.tf", backend)
    shell.run("rm -r .terraform")
    other_user = "TF_HTTP_PASSWORD=$(cat ansible.token)"
    assert "invalid auth" in shell.run(f"env {other_user} tofu init 2>&1", code=1)
    page.run("tofu init")

    plan, apply = page.take("tofu plan"), page.take("tofu apply")
    shell.run(f"{plan} && {apply} && {plan} -var size=9")
    under_lock = apply.removesuffix("tofu apply shop.plan")
    with ThreadPoolExecutor() as pool, admin.lock("terraform/shop.lock"):
        waiting = pool.submit(shell.run, f"{apply} 2>&1", code=1)
        eventually("it waits", lambda: admin.keys("terraform/shop.lock/").entries[1:])
        shell.run("tofu apply -auto-approve -var size=2")
    assert "Saved plan is stale" in waiting.result()
    assert stored_size() == "2"

    shell.write("backend.tf", backend.replace("\n    username", OWN_LOCKS))
    shell.run("tofu init -reconfigure")
    assert "HTTP error: 400" in shell.run("tofu apply -auto-approve -var size=3 2>&1", code=1)
    assert stored_size() == "2"
    shell.write("backend.tf", backend)
    shell.run("tofu init -reconfigure")
    shell.run(f"{under_lock} tofu state push errored.tfstate")
    assert stored_size() == "3"

    shell.write("slow.tf", SLOW_RESOURCE)
    shell.run(f"{plan} -var size=4")
    with ThreadPoolExecutor() as pool:
        cancelled = pool.submit(shell.run, f"echo $$ > lock.pid; exec {apply}", code=1)
        eventually("the slow step runs", (shell.directory / "started").exists)
        shell.run("kill -INT $(cat lock.pid)")
    assert "Gracefully shutting down" in cancelled.result()
    assert stored_size() == "4"
    shell.run("rm slow.tf")

    shell.write("large.tfvars", f'size = "{"x" * (1 << 20)}"')
    shell.run(f"{plan} -var-file large.tfvars > /dev/null && {apply} > /dev/null", code=1)
    assert "HTTP error: 413" in shell.errors


def check_ansible(page, shell, admin):
    playbook = file_text(page, "shop.yml").replace("/etc/", f"{shell.directory}/")
    shell.write("inventory", "web1 ansible_connection=local\nweb2 ansible_connection=local\n")
    command = page.take("ansible-playbook")
    shell.write("shop.yml", re.sub(r".*force_basic_auth.*\n", "", playbook))
    assert "does not support the following scheme: 'Bearer'" in shell.run(command, code=2)
    shell.write("shop.yml", playbook)
    shell.run(command)
    assert shell.read("shop.conf") == "database = db1-{{ 1 + 1 }}\n"
    assert admin.get("deployed/web1") == admin.get("deployed/web2") == b"db1-{{ 1 + 1 }}"
