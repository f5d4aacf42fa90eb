"""Views and edits a Zope site's front page in headless Chromium, and prints the page's heading."""

import argparse
import os
import shutil
import sys

from selenium.webdriver import Chrome, ChromeOptions, ChromeService
from selenium.webdriver.common.by import By
from selenium.webdriver.support.wait import WebDriverWait

TIMEOUT_SECONDS = 90
FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]


def program(name: str) -> str:
    return shutil.which(name) or sys.exit(f"{name} is not in PATH")


def start_browser() -> Chrome:
    options = ChromeOptions()
    options.binary_location = program("chromium")
    for flag in FLAGS:
        options.add_argument(flag)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")
    # With an explicit driver, Selenium downloads nothing.
    browser = Chrome(options, ChromeService(program("chromedriver")))
    browser.set_page_load_timeout(TIMEOUT_SECONDS)
    return browser


def edit(browser: Chrome, address: str, login: str, heading: str) -> None:
    """Replaces the page's source in the management interface."""
    wait = WebDriverWait(browser, TIMEOUT_SECONDS)
    browser.get(f"http://{login}@{address}/index_html/manage_main")
    wait.until(lambda _: browser.find_element(By.CSS_SELECTOR, ".ace_content"))
    source = f"<html><body><h1>{heading}</h1></body></html>"
    browser.execute_script("editor.setValue(arguments[0])", source)
    browser.find_element(By.CSS_SELECTOR, "input[value='Save Changes']").click()
    wait.until(lambda _: "Saved changes" in browser.page_source)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", metavar="HOST:PORT")
    parser.add_argument("--login", metavar="USER:PASSWORD")
    parser.add_argument("--set-heading", metavar="TEXT")
    arguments = parser.parse_args()
    with start_browser() as browser:
        if arguments.set_heading:
            edit(browser, arguments.address, arguments.login, arguments.set_heading)
        browser.get(f"http://{arguments.address}/")
        print(browser.find_element(By.TAG_NAME, "h1").text)


if __name__ == "__main__":
    main()
