"""Installs each client of a release as its manual says, and takes a lock from its server. Reads only `$PACKAGES`.

Unlike those in `tests`, these tests need the registries, and do not need root.
"""

import json
import os
import re
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest

PACKAGES = Path(os.environ["PACKAGES"])
[MANUAL] = PACKAGES.glob("*-manual.tar.gz")
VERSION = MANUAL.name.split("-")[1]
GROUP = ElementTree.parse(PACKAGES / f"tenure-client-{VERSION}.pom").findtext("{*}groupId", "")
# Keeps the dependencies of the test projects for the next run.
CACHE = PACKAGES.with_name("cache")
SCRIPT_SECONDS_MAX = 3600

PYTHON = """
import tenure
with tenure.Tenure().lock("python") as grant:
    print(tenure.__version__, "token", grant.token)
"""
RUST = """
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = tenure::Tenure::connect(&std::env::var("TENURE_URL")?).await?;
    locks.lock("rust").run(async |grant| println!("token {}", grant.token())).await?;
    Ok(locks.close().await?)
}
"""
POM = f"""<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>example</artifactId><version>1</version>
  <dependencies>
    <dependency>
      <groupId>{GROUP}</groupId><artifactId>tenure-spring</artifactId><version>{VERSION}</version>
    </dependency>
  </dependencies>
</project>"""


class Project:
    """An empty directory of a user."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.variables = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        self.variables |= {"release": str(PACKAGES), "TENURE_CONFIG": os.devnull, "XDG_STATE_HOME": str(directory)}

    def run(self, *lines: str) -> str:
        script = ["bash", "-euc", "\n".join(lines)]
        done = subprocess.run(
            script, cwd=self.directory, env=self.variables, capture_output=True, timeout=SCRIPT_SECONDS_MAX, check=False
        )
        assert done.returncode == 0, (done.stdout + done.stderr).decode()
        return done.stdout.decode()

    def write(self, name: str, text: str) -> None:
        (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / name).write_text(text)


def page(name: str) -> str:
    pattern = f"tenure-manual/docs/*/{name}.md"
    return subprocess.check_output(["tar", "-xOf", MANUAL, "--wildcards", pattern], text=True)


def installation(language: str) -> str:
    return re.split(r"\n\n|```", page("install").split(f"\n# {language}\n")[1])[0]


def first_example(name: str, language: str) -> str:
    return page(name).split(f"```{language}\n")[1].split("```")[0]


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """The variables with which clients find the program of the tarball."""
    home = Project(tmp_path_factory.mktemp("server") / "home")
    home.run('tar -xf "$release"/*-linux.tar.gz --strip-components 1')
    serve = ["bin/tenure", "serve", "--exit-with-stdin", "--listen=127.0.0.1:0"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        serve, cwd=home.directory, env=home.variables, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True
    ) as process:
        url = next(line.split()[-1] for line in process.stdout or () if "serving at " in line)
        yield {"TENURE_URL": url, "TENURE_API_KEY": (home.directory / "tenure/api-key").read_text().strip()}
        process.communicate()


@pytest.fixture
def project(server: dict[str, str], tmp_path: Path) -> Project:
    created = Project(tmp_path / "example")
    created.variables |= server
    return created


def test_each_file_has_the_version_and_a_checksum(project: Project) -> None:
    checked = re.findall("(.*): OK", project.run('cd "$release"', "LC_ALL=C sha256sum --check SHA256SUMS"))
    assert {*checked, "SHA256SUMS"} == set(os.listdir(PACKAGES))
    assert all(VERSION in name for name in checked)


def test_checksum_of_a_single_file_can_be_checked(project: Project) -> None:
    [check] = re.findall("`(sha256sum .*?)`", page("install"))
    checked = project.run('cp "$release"/{SHA256SUMS,tenure-client_*.deb} .', f"LC_ALL=C {check}")
    assert re.fullmatch(r"tenure-client_\S+: OK\n", checked)


def test_all_users_can_read_each_file() -> None:
    assert {file.name for file in PACKAGES.iterdir() if not file.stat().st_mode & stat.S_IROTH} == set()


@pytest.mark.parametrize(
    ("package", "needed", "unneeded"),
    [
        ("program", "lua-src", "proptest"),
        ("rust", "mlua", "proptest"),
        ("spring", f"{GROUP}/tenure-client", "org.junit.jupiter/junit-jupiter-api"),
    ],
)
def test_lists_have_what_a_package_needs_to_run(package: str, needed: str, unneeded: str) -> None:
    components = json.loads((PACKAGES / f"tenure-{VERSION}-{package}.cdx.json").read_text())["components"]
    assert {component["name"] for component in components} & {needed, unneeded} == {needed}


def test_chart_uses_the_image_of_the_release(project: Project) -> None:
    chart = f'"$release/tenure-{VERSION}.tgz"'
    manifests = project.run(f'"$HELM" lint --strict {chart}', f'"$HELM" template tenure {chart}')
    assert set(re.findall(r"image: \S*tenure:([\d.]+)", manifests)) == {VERSION}


def test_program_of_the_debian_package_for_clients_takes_a_lock(project: Project) -> None:
    project.run('dpkg-deb --extract "$release"/tenure-client_*.deb .')
    assert int(project.run("usr/bin/tenure lock debian -- printenv TENURE_TOKEN")) > 0


def test_python_wheel_and_source_take_a_lock(project: Project) -> None:
    project.write("main.py", PYTHON)
    project.run(f"'{sys.executable}' -m venv .")
    for install in (installation("Python"), f'pip install "$release/tenure-{VERSION}.tar.gz"'):
        assert f"{VERSION} token " in project.run(
            ". bin/activate", install, "python main.py", "pip uninstall -y tenure"
        )


def test_typescript_package_takes_a_lock(project: Project) -> None:
    project.variables["npm_config_offline"] = "true"
    project.write("package.json", "{}")
    project.write("main.mjs", first_example("typescript", "ts"))
    assert "token " in project.run(installation("TypeScript"), "node main.mjs")


def test_go_module_takes_a_lock(project: Project, tmp_path: Path) -> None:
    project.variables |= {"GOPROXY": "off", "GOMODCACHE": str(tmp_path / "modules"), "GOFLAGS": "-modcacherw"}
    project.write("main.go", first_example("go", "go"))
    assert "token " in project.run("go mod init example", installation("Go"), "go mod tidy", "go run .")
    assert f" v{VERSION}" in project.run("go list -m all")


def test_jar_comes_with_that_for_spring_and_takes_a_lock(project: Project) -> None:
    repository = CACHE / "maven"
    group = repository / GROUP.replace(".", "/")
    shutil.rmtree(group, ignore_errors=True)
    project.write(".mvn/maven.config", f"-Dmaven.repo.local={repository}")
    project.write("pom.xml", POM)
    project.write("src/main/java/Settle.java", first_example("java", "java"))
    project.run(installation("Java"), installation("Java").replace("tenure-client", "tenure-spring"))
    project.run("mvn org.apache.maven.plugins:maven-compiler-plugin:3.16.0:compile -Dmaven.compiler.release=17")
    assert "token " in project.run(f"java -cp '{group}/tenure-client/{VERSION}/*:target/classes' Settle")


def test_crates_can_be_packaged_and_take_a_lock(project: Project) -> None:
    project.variables |= {"CARGO_TARGET_DIR": str(CACHE / "cargo"), "CARGO_PROFILE_DEV_DEBUG": "false"}
    project.write("src/main.rs", RUST)
    project.run("cargo init --vcs none", installation("Rust"), "cargo add tokio --features macros,rt-multi-thread")
    project.run("cd ../tenure-rust", "cargo package --workspace --locked --no-verify")
    assert "token " in project.run("cp ../tenure-rust/Cargo.lock .", "cargo run")
