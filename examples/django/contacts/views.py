import csv
import io

from django.db import transaction
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.views.decorators.http import require_POST
from pilgrimage import InvalidError, NotFoundError

from . import tasks
from .forms import ContactForm
from .models import Contact


def index(request: HttpRequest, form: ContactForm | None = None) -> HttpResponse:
    return render(request, "index.html", {"form": form or ContactForm(), "count": Contact.objects.count()})


@require_POST
@transaction.atomic
def subscribe(request: HttpRequest) -> HttpResponse:
    if not (form := ContactForm(request.POST)).is_valid():
        return index(request, form)
    tasks.welcome.on_commit(form.save().id)
    return redirect("/")


@require_POST
def start_import(request: HttpRequest) -> HttpResponse:
    rows = [row for file in request.FILES.getlist("file") for row in csv.reader(io.StringIO(file.read().decode(errors="replace"))) if row]
    if any(len(row) != 2 for row in rows):
        return JsonResponse({"error": "each row must have an address and a name"}, status=400)
    tasks.import_contact.submit_many((email, name) for email, name in rows)
    return redirect("/")


@require_POST
def start_export(request: HttpRequest) -> HttpResponse:
    return redirect(f"/exports/{tasks.export.submit().id}")


def show_export(request: HttpRequest, id: str) -> HttpResponse:
    try:
        job = tasks.export.handle(id).get()
    except (InvalidError, NotFoundError):
        return HttpResponse(status=404)
    if job.state == "done":
        return HttpResponse(job.result, content_type="text/csv")
    return JsonResponse({"state": job.state, "progress": job.progress}, headers={} if job.ended else {"Refresh": "1"})
